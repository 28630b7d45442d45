# Draining hosts evicts one member at a time.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "anchor.name" . }}
  labels: {{- include "anchor.labels" . | nindent 4 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{- include "anchor.members" . | nindent 6 }}
{{- if .Values.networkPolicy.enabled }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ include "anchor.name" . }}
  labels: {{- include "anchor.labels" . | nindent 4 }}
spec:
  podSelector:
    matchLabels: {{- include "anchor.members" . | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    - ports: [{port: peers}]
      from:
        - podSelector:
            matchLabels: {{- include "anchor.members" . | nindent 14 }}
    - ports: [{port: http}]
      {{- with .Values.networkPolicy.clients }}
      from:
        - podSelector:  # the nodes, and the chart's own jobs
            matchLabels: {{- include "anchor.labels" $ | nindent 14 }}
        {{- toYaml . | nindent 8 }}
      {{- end }}
{{- end }}
