{{- if eq (include "anchor.certificates" .) "own" }}
{{- /*
The chart's own CA. A hook job issues the certificates before an install and renews them before an
upgrade. Its role covers only that Secret, and the job and the role are deleted afterwards.
*/}}
{{- $name := include "anchor.name" . }}
{{- $secret := include "anchor.certificatesSecret" . }}
{{- $job := printf "%s-certify" $name }}
{{- $metadata := dict "name" $job "labels" (include "anchor.labels" . | fromYaml) }}
{{- $hook := dict "helm.sh/hook" "pre-install,pre-upgrade" "helm.sh/hook-delete-policy" "before-hook-creation,hook-succeeded" }}
{{- $first := merge (dict "annotations" (merge (dict "helm.sh/hook-weight" "-2") $hook)) $metadata }}
apiVersion: v1
kind: ServiceAccount
metadata: {{- toYaml $first | nindent 2 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {{- toYaml $first | nindent 2 }}
rules:
  - {apiGroups: [""], resources: [secrets], verbs: [create]}
  - {apiGroups: [""], resources: [secrets], verbs: [get, update], resourceNames: [{{ $secret }}]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {{- toYaml $first | nindent 2 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $job }}}
subjects: [{kind: ServiceAccount, name: {{ $job }}, namespace: {{ .Release.Namespace }}}]
---
{{- if include "anchor.hasCluster" . }}
{{- include "anchor.certifyJob" . }}
{{- else }}
{{ include "anchor.certifyJob" . | include "anchor.uniqueJob" }}
{{- end }}
{{- else if .Values.certificates.rotationStep }}
{{- fail "certificates.rotationStep: applies only to the chart's own CA; rotate yours where its key is, and update its Secret" }}
{{- end }}

{{- define "anchor.certifyJob" }}
{{- $job := printf "%s-certify" (include "anchor.name" .) }}
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $job }}
  labels: {{- include "anchor.labels" . | nindent 4 }}
  annotations:
    helm.sh/hook: pre-install,pre-upgrade
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    helm.sh/hook-weight: "-1"
spec:
  activeDeadlineSeconds: 280  # Helm waits for 300
  backoffLimit: 5
  template:
    {{- include "anchor.job" . | nindent 4 }}
    spec:
      {{- omit (include "anchor.pod" . | fromYaml) "serviceAccountName" | toYaml | nindent 6 }}
      serviceAccountName: {{ $job }}
      restartPolicy: Never
      containers:
        - name: certify
          {{- include "anchor.container" . | nindent 10 }}
          command: [python3, -c]
          args:
            - |
              {{- .Files.Get "files/certify.py" | nindent 14 }}
            - https://kubernetes.default.svc
            - /var/run/secrets/kubernetes.io/serviceaccount
            - {{ .Release.Namespace }}
            - {{ include "anchor.certificatesSecret" . }}
            - {{ include "anchor.hosts" . | fromYamlArray | join "," | quote }}
            {{- with .Values.certificates.rotationStep }}
            - {{ quote . }}
            {{- end }}
          env: [{name: HOME, value: /tmp}]
          volumeMounts: [{name: tmp, mountPath: /tmp}]
      volumes: [{name: tmp, emptyDir: {}}]
{{- end }}
