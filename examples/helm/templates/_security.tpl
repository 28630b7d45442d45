{{/* What the values ask for: "plaintext", "permissive" or "strict". */}}
{{- define "anchor.security" -}}
{{- if .Values.secure }}{{ get .Values.settings "secure-mode" | default "strict" }}{{ else }}plaintext{{ end }}
{{- end }}

{{/* The same for the deployed StatefulSet. Empty before the install, and under `helm template`. */}}
{{- define "anchor.deployedSecurity" -}}
{{- $deployed := lookup "apps/v1" "StatefulSet" .Release.Namespace (include "anchor.name" .) }}
{{- range dig "spec" "template" "spec" "containers" list $deployed }}
{{- if ne .name "anchor" }}
{{- else if has "--secure-mode=permissive" .args }}permissive
{{- else if has (dict "name" "ANCHOR_SECURE" "value" "/secure") .env }}strict
{{- else }}plaintext
{{- end }}
{{- end }}
{{- end }}

{{/*
Fails if the values leave the security open, or would change it by accident. An upgrade with `--set`
but without `--reuse-values` drops all earlier values, so an absent value expresses no wish.
*/}}
{{- define "anchor.checkSecurity" -}}
{{- $deployed := include "anchor.deployedSecurity" . }}
{{- $mode := get .Values.settings "secure-mode" }}
{{- if not (kindIs "bool" .Values.secure) }}
{{- if $deployed }}
{{- $same := dict "plaintext" "secure=false" "permissive" "secure=true,settings.secure-mode=permissive" "strict" "secure=true" }}
{{- fail (printf "secure: is required; to keep this release as it runs, pass its other values too, and --set %s" (get $same $deployed)) }}
{{- end }}
{{- fail "secure: is required; --set secure=true turns on TLS and authentication, and --set secure=false gives full access to whoever reaches the client port" }}
{{- else if .Values.secure }}
{{- if and (has $deployed (list "plaintext" "permissive")) (not $mode) }}
{{- fail "secure=true: this release accepts clients without TLS, which would be locked out; set settings.secure-mode=permissive until all clients have a token, and then settings.secure-mode=strict" }}
{{- end }}
{{- else if eq $deployed "strict" }}
{{- fail "secure=false: this release requires TLS and authentication, and would serve its data to anyone; set secure=true, or to turn TLS off, first upgrade with secure=true,settings.secure-mode=permissive" }}
{{- else if and $mode (ne $mode "permissive") }}
{{- fail (printf "settings.secure-mode=%s: requires secure=true" $mode) }}
{{- end }}
{{- end }}

{{/*
The source of the certificates: the chart's job ("own"), a Secret with the files of `secure new`
("new"), "cert-manager", or another TLS Secret ("tls"). Empty without TLS.
*/}}
{{- define "anchor.certificates" -}}
{{- if not .Values.secure }}
{{- else if .Values.certificates.secret }}new
{{- else if .Values.certificates.tlsSecret }}tls
{{- else if .Values.certificates.issuer }}cert-manager
{{- else }}own
{{- end }}
{{- end }}

{{/* The names of the Secret with the certificates and of the Secret with the admin token. */}}
{{- define "anchor.certificatesSecret" -}}
{{- $made := printf "%s-%s" (include "anchor.name" .) (ternary "tls" "secure" (not (empty .Values.certificates.issuer))) }}
{{- coalesce .Values.certificates.secret .Values.certificates.tlsSecret $made }}
{{- end }}
{{- define "anchor.adminSecret" -}}
{{- $with := ternary (include "anchor.certificatesSecret" .) "" (has (include "anchor.certificates" .) (list "own" "new")) }}
{{- coalesce .Values.certificates.adminSecret $with (printf "%s-admin" (include "anchor.name" .)) }}
{{- end }}

{{/* The DNS names that clients and peers use. */}}
{{- define "anchor.hosts" -}}
{{- $name := include "anchor.name" . -}}
- {{ $name }}
- {{ $name }}.{{ .Release.Namespace }}
- {{ $name }}.{{ .Release.Namespace }}.svc
- {{ $name }}.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
- "*.{{ include "anchor.peers" . }}"
- "*.{{ include "anchor.peers" . }}.{{ .Values.clusterDomain }}"
{{- end }}
