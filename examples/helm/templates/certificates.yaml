{{- if eq (include "anchor.certificates" .) "cert-manager" }}
{{- $name := include "anchor.name" . }}
# One certificate for all nodes. cert-manager renews it, and the nodes reload it without a restart.
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: {{ $name }}
  labels: {{- include "anchor.labels" . | nindent 4 }}
spec:
  secretName: {{ include "anchor.certificatesSecret" . }}
  uris: ["urn:anchor:node:*"]
  dnsNames:
    - localhost
    {{- include "anchor.hosts" . | nindent 4 }}
  usages: [digital signature, server auth, client auth]
  privateKey: {algorithm: ECDSA, size: 256, rotationPolicy: Always}
  issuerRef: {{ toJson .Values.certificates.issuer }}
{{- end }}
{{- if and (has (include "anchor.certificates" .) (list "cert-manager" "tls")) (not .Values.certificates.adminSecret) }}
---
# The initial admin token, and its hash for the nodes. It is generated once.
{{- $secret := include "anchor.adminSecret" . }}
{{- $existing := lookup "v1" "Secret" .Release.Namespace $secret }}
{{- $token := printf "anchor_%s" (randAlphaNum 43) }}
apiVersion: v1
kind: Secret
metadata:
  name: {{ $secret }}
  labels: {{- include "anchor.labels" . | nindent 4 }}
immutable: true  # otherwise tools that render without `lookup` would replace it each time
data:
  {{- if $existing }}
  {{- toYaml $existing.data | nindent 2 }}
  {{- else }}
  admin.token: {{ b64enc $token }}
  admin.hash: {{ b64enc (sha256sum $token) }}
  {{- end }}
{{- end }}
