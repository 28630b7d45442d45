{{- if .Values.monitoring.enabled }}
{{- $name := include "anchor.name" . }}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ $name }}
  labels:
    {{- include "anchor.labels" . | nindent 4 }}
    {{- with .Values.monitoring.labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
spec:
  jobLabel: app.kubernetes.io/instance
  selector:
    matchLabels: {{- include "anchor.members" . | nindent 6 }}
  endpoints:
    - port: http
      interval: 5s
      relabelings:
        - {sourceLabels: [__meta_kubernetes_pod_name], targetLabel: instance}
      {{- if .Values.secure }}
      scheme: https
      tlsConfig:
        serverName: {{ $name }}
        ca: {secret: {name: {{ include "anchor.certificatesSecret" . }}, key: ca.crt}}
      authorization:  # a token that may only read the cluster's state
        credentials: {name: {{ $name }}-monitoring, key: token}
      {{- end }}
{{- end }}
