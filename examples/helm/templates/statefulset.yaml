{{- include "anchor.checkDefaults" . }}
{{- include "anchor.checkSecurity" . }}
{{- $name := include "anchor.name" . }}
{{- $scheme := ternary "HTTPS" "HTTP" .Values.secure }}
{{- $location := .Values.backupLocation | default dict }}
{{- $witness := include "anchor.witness" . | fromJson }}
{{- $s3 := include "anchor.s3" . | fromJson }}
{{- $remote := ternary $witness dict (eq $witness.kind "cluster") }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  labels: {{- include "anchor.labels" . | nindent 4 }}
spec:
  replicas: {{ .Values.replicas }}
  serviceName: {{ $name }}-peers
  # Bootstrapping needs all pods, so with ordered start-up the first would wait forever.
  podManagementPolicy: Parallel
  selector:
    matchLabels: {{- include "anchor.members" . | nindent 6 }}
  # Deleting a pod keeps its data.
  persistentVolumeClaimRetentionPolicy: {whenScaled: Retain, whenDeleted: Retain}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: {{ toJson .Values.volume.accessModes }}
        {{- with .Values.volume.storageClass }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources: {requests: {storage: {{ quote .Values.volume.size }}}}
  template:
    {{- include "anchor.podMetadata" (dict "component" "member" "context" .) | nindent 4 }}
    spec:
      {{- $fields := include "anchor.podFields" . | fromYaml }}
      {{- mergeOverwrite (dict "automountServiceAccountToken" false "terminationGracePeriodSeconds" 30) $fields | toYaml | nindent 6 }}
      {{- if not (hasKey $fields "topologySpreadConstraints") }}
      topologySpreadConstraints:
        {{- range $key, $policy := dict "kubernetes.io/hostname" .Values.spread.hosts "topology.kubernetes.io/zone" .Values.spread.zones }}
        - topologyKey: {{ $key }}
          maxSkew: 1
          whenUnsatisfiable: {{ $policy }}
          labelSelector:
            matchLabels: {{- include "anchor.members" $ | nindent 14 }}
        {{- end }}
      {{- end }}
      containers:
        - name: anchor
          {{- include "anchor.image" . | nindent 10 }}
          args:
            - --id=$(POD_NAME)
            - --advertise=$(POD_NAME).{{ $name }}-peers.$(POD_NAMESPACE).svc
            - --dir=/data/anchor
            {{- with $witness.location }}
            - {{ printf "--witness=%s" . | replace "$(" "$$(" | toJson }}
            {{- end }}
            {{- if $remote.secret }}
            - --witness-token-file=/witness-token/token
            {{- end }}
            {{- if $remote.caSecret }}
            - --witness-ca=/witness-ca/ca.crt
            {{- end }}
            {{- include "anchor.flags" . | trim | nindent 12 }}
          env:
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: POD_NAMESPACE
              valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
            {{- range list "peers" "bootstrap-expect" "replace-lost" }}
            - name: ANCHOR_{{ . | upper | replace "-" "_" }}
              valueFrom: {configMapKeyRef: {name: {{ $name }}-members, key: {{ . }}}}
            {{- end }}
            - {name: ANCHOR_REJOIN, value: "true"}
            {{- if .Values.secure }}
            - {name: ANCHOR_SECURE, value: /secure}
            {{- else }}
            - {name: ANCHOR_INSECURE, value: "1"}
            {{- end }}
            {{- if $s3.caSecret }}
            - {name: AWS_CA_BUNDLE, value: /backup-ca/ca.crt}
            {{- end }}
          {{- with $s3.secret }}
          envFrom: [{secretRef: {name: {{ quote . }}}}]
          {{- end }}
          ports:
            - {name: peers, containerPort: 7001}
            - {name: http, containerPort: 8001}
          startupProbe:  # opening a large data directory can take minutes
            httpGet: {path: /livez, port: http, scheme: {{ $scheme }}}
            periodSeconds: 1
            timeoutSeconds: 5
            failureThreshold: 600
          livenessProbe:
            httpGet: {path: /livez, port: http, scheme: {{ $scheme }}}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /readyz, port: http, scheme: {{ $scheme }}}
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 2
          # Keep serving until the Service has stopped routing new requests to this pod.
          lifecycle: {preStop: {sleep: {seconds: 3}}}
          resources: {{- toYaml .Values.resources | nindent 12 }}
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: tmp, mountPath: /tmp}
            {{- if .Values.secure }}
            - {name: secure, mountPath: /secure, readOnly: true}
            {{- end }}
            {{- if $s3.caSecret }}
            - {name: backup-ca, mountPath: /backup-ca, readOnly: true}
            {{- end }}
            {{- if $location.volume }}
            - {name: backups, mountPath: /backups}
            {{- end }}
            {{- if $witness.volume }}
            - {name: witness, mountPath: /witness}
            {{- end }}
            {{- if $remote.secret }}
            - {name: witness-token, mountPath: /witness-token, readOnly: true}
            {{- end }}
            {{- if $remote.caSecret }}
            - {name: witness-ca, mountPath: /witness-ca, readOnly: true}
            {{- end }}
      volumes:
        - name: tmp
          emptyDir: {}
        {{- with $s3.caSecret }}
        - name: backup-ca
          secret: {secretName: {{ quote . }}, items: [{key: ca.crt, path: ca.crt}]}
        {{- end }}
        {{- with $location.volume }}
        - name: backups
          {{- toYaml . | nindent 10 }}
        {{- end }}
        {{- with $witness.volume }}
        - name: witness
          {{- toYaml . | nindent 10 }}
        {{- end }}
        {{- with $remote.secret }}
        - name: witness-token
          projected:
            defaultMode: 0440
            sources: [{secret: {name: {{ quote . }}, items: [{key: token, path: token}]}}]
        {{- end }}
        {{- with $remote.caSecret }}
        - name: witness-ca
          secret: {secretName: {{ quote . }}, items: [{key: ca.crt, path: ca.crt}]}
        {{- end }}
        {{- with include "anchor.certificates" . }}
        {{- $file := ternary "node" "tls" (has . (list "own" "new")) }}
        - name: secure
          projected:
            defaultMode: 0440
            sources:
              - secret:
                  name: {{ include "anchor.certificatesSecret" $ }}
                  items:
                    - {key: ca.crt, path: ca.crt}
                    - {key: {{ $file }}.crt, path: node.crt}
                    - {key: {{ $file }}.key, path: node.key}
              - secret:
                  name: {{ include "anchor.adminSecret" $ }}
                  items: [{key: admin.hash, path: admin.hash}]
        {{- end }}
