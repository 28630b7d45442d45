{{/* The base name of all objects: the release name, adjusted to be a valid Service name. */}}
{{- define "anchor.name" -}}
{{ .Release.Name | replace "." "-" | trunc 40 | trimSuffix "-" }}
{{- end }}

{{- define "anchor.labels" -}}
app.kubernetes.io/name: anchor
app.kubernetes.io/instance: {{ include "anchor.name" . }}
{{- end }}

{{/* Selects the members' pods only. Never change it: a StatefulSet's selector is immutable. */}}
{{- define "anchor.members" -}}
{{ include "anchor.labels" . }}
app.kubernetes.io/component: member
{{- end }}

{{/* The headless Service's name. It resolves to all pods, ready or not, and each has a name below it. */}}
{{- define "anchor.peers" -}}
{{ include "anchor.name" . }}-peers.{{ .Release.Namespace }}.svc
{{- end }}

{{/* Settings shared by all pods. */}}
{{- define "anchor.pod" -}}
enableServiceLinks: false  # otherwise Kubernetes sets ANCHOR_PORT to the Service's URL
{{- with .Values.image.pullSecrets }}
imagePullSecrets: {{ toJson . }}
{{- end }}
securityContext:
  runAsNonRoot: true
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}
{{- with .Values.pod }}
{{ toYaml . }}
{{- end }}
{{- end }}

{{- define "anchor.container" -}}
image: {{ printf "%s:%s" .Values.image.repository .Values.image.tag | toJson }}
imagePullPolicy: {{ .Values.image.pullPolicy }}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
{{- end }}

{{/* The metadata of a job's pod, which no Service selects. */}}
{{- define "anchor.job" -}}
metadata:
  labels:
    {{- include "anchor.labels" . | nindent 4 }}
    app.kubernetes.io/component: job
{{- end }}

{{/* The number of members before an upgrade. */}}
{{- define "anchor.before" -}}
{{- $existing := lookup "apps/v1" "StatefulSet" .Release.Namespace (include "anchor.name" .) }}
{{- /* A StatefulSet scaled to 0 has removed no member, so it counts as unchanged. */}}
{{- dig "spec" "replicas" (.Values.replicasBefore | default .Values.replicas) $existing | default .Values.replicas }}
{{- end }}
