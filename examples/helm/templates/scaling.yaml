{{- /*
The members are pods 0 to replicas-1; files/members.py describes how. Nothing here depends on the
previous release, because a rollback reuses the hooks that were rendered for its target.

Upgrades and rollbacks have a job each. Helm gets both under one name, so each run deletes what an
interrupted one has left running. `helm template`, which Argo CD uses too, has no rollbacks.
*/}}
{{- $upgrade := include "anchor.membersJob" (dict "action" "upgrade" "context" .) }}
{{- if include "anchor.hasCluster" . }}
{{- $upgrade }}
---
{{- include "anchor.membersJob" (dict "action" "rollback" "context" .) }}
{{- else }}
{{- include "anchor.uniqueJob" $upgrade }}
{{- end }}

{{- define "anchor.membersJob" }}
{{- $action := .action }}
{{- with .context }}
{{- $name := include "anchor.name" . }}
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}-members
  labels: {{- include "anchor.labels" . | nindent 4 }}
  annotations:
    helm.sh/hook: pre-{{ $action }},post-{{ $action }}
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    {{- if eq $action "upgrade" }}
    # With a PostSync hook, a sync would wait for broken pods, and block the sync that repairs them.
    argocd.argoproj.io/hook: PreSync
    {{- end }}
spec:
  activeDeadlineSeconds: 280  # Helm waits for 300
  backoffLimit: 0  # the script retries
  template:
    {{- include "anchor.job" . | nindent 4 }}
    spec:
      {{- include "anchor.pod" . | nindent 6 }}
      automountServiceAccountToken: false
      restartPolicy: Never
      containers:
        - name: members
          {{- include "anchor.container" . | nindent 10 }}
          command: [python3, -c]
          args:
            - |
              {{- .Files.Get "files/members.py" | nindent 14 }}
            - {{ quote $name }}
            - {{ include "anchor.peers" . }}
            - {{ quote .Values.replicas }}
            {{- if eq $action "upgrade" }}
            - {{ semverCompare ">=1.37.0-0" .Capabilities.KubeVersion.Version | ternary "broken-first" "highest-first" }}
            - {{ include "anchor.templateHash" . | quote }}
            {{- end }}
          env:
            - name: CURRENT_COUNT
              valueFrom:
                configMapKeyRef: {name: {{ $name }}-members, key: bootstrap-expect, optional: true}
            - name: CURRENT_TEMPLATE
              valueFrom:
                configMapKeyRef: {name: {{ $name }}-members, key: template-hash, optional: true}
            {{- if not .Values.secure }}
            - name: CURRENT_SECURITY
              valueFrom:
                configMapKeyRef: {name: {{ $name }}-members, key: security, optional: true}
            {{- end }}
      {{- if .Values.secure }}
          volumeMounts: [{name: client, mountPath: /client, readOnly: true}]
      volumes:
        - name: client
          projected:
            defaultMode: 0440
            sources:  # optional, because the change that follows may create them
              - secret:
                  name: {{ include "anchor.certificatesSecret" . }}
                  items: [{key: ca.crt, path: ca.crt}]
                  optional: true
              - secret:
                  name: {{ include "anchor.adminSecret" . }}
                  items: [{key: admin.token, path: admin.token}]
                  optional: true
      {{- end }}
{{- end }}
{{- end }}
