{{- /*
Removes members before their pods are deleted, and adds members after their pods are created. New
nodes join automatically, but a node whose retained volume records its removal must be added again.

One container per member, in sequence. The steps are idempotent, so the job can be retried.
*/}}
{{- $name := include "anchor.name" . }}
{{- $now := int .Values.replicas }}
{{- $before := include "anchor.before" . | int }}
{{- $steps := list }}
{{- range $ordinal := untilStep (min $now $before | int) (max $now $before | int) 1 }}
{{- $member := printf "%s-%d" $name $ordinal }}
{{- if lt $now $before }}
{{- $steps = prepend $steps (list "member" "remove" $member) }}
{{- else }}
{{- $steps = append $steps (list "member" "add" $member (printf "%s.%s:7001" $member (include "anchor.peers" $))) }}
{{- end }}
{{- end }}
{{- if and $steps $now }}
{{- $remaining := list }}
{{- range $ordinal := until (min $now $before | int) }}
{{- $remaining = append $remaining (printf "%s-%d.%s" $name $ordinal (include "anchor.peers" $)) }}
{{- end }}
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}-members
  labels: {{- include "anchor.labels" . | nindent 4 }}
  annotations:
    helm.sh/hook: {{ ternary "pre-upgrade" "post-upgrade" (lt $now $before) }}
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  activeDeadlineSeconds: 280  # Helm waits for 300
  backoffLimit: 20
  template:
    {{- include "anchor.job" . | nindent 4 }}
    spec:
      {{- include "anchor.pod" . | nindent 6 }}
      automountServiceAccountToken: false
      restartPolicy: OnFailure
      {{- with initial $steps }}
      initContainers:
        {{- range . }}
        - {{ include "anchor.client" (dict "name" (index . 2) "words" . "endpoints" $remaining "context" $) | nindent 10 | trim }}
        {{- end }}
      {{- end }}
      containers:
        {{- with last $steps }}
        - {{ include "anchor.client" (dict "name" (index . 2) "words" . "endpoints" $remaining "context" $) | nindent 10 | trim }}
        {{- end }}
      volumes: {{- include "anchor.clientVolumes" . | nindent 8 }}
{{- end }}
