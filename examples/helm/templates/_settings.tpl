{{/* The node's flags from `settings`, after validation, as the items of a YAML list. */}}
{{- define "anchor.flags" -}}
{{- $own := splitList " " "id port http-port dir peers bootstrap-expect advertise replace replace-lost secure insecure tls-cert tls-key tls-ca cert-file key-file trusted-ca-file peer-cert-file peer-key-file peer-trusted-ca-file cluster config tui" }}
{{- $settings := merge (dict) .Values.settings (dict "host" "0.0.0.0") }}
{{- if not .Values.secure }}
{{- /* On the way back to plaintext, --reuse-values keeps the mode, which the node would reject. */}}
{{- $_ := unset $settings "secure-mode" }}
{{- end }}
{{- range $flag, $value := $settings }}
{{- if eq $flag "witness" }}
{{- fail "settings.witness: set witness.location instead" }}
{{- else if has $flag $own }}
{{- fail (printf "settings.%s: the chart sets --%s itself" $flag $flag) }}
{{- end }}
{{- if kindIs "slice" $value }}
{{- $value = join "," $value }}
{{- else if kindIs "float64" $value }}
{{- $value = toJson $value }}{{/* otherwise 4294967296 becomes 4.294967296e+09 */}}
{{- end }}
{{- if not (kindIs "bool" $value) }}
{{- $argument := printf "--%s=%v" $flag $value }}
{{- include "anchor.checkUnit" $argument }}
- {{ replace "$(" "$$(" $argument | toJson }}
{{- else if $value }}
{{- include "anchor.checkUnit" (print "--" $flag) }}{{/* the key may include a value */}}
- --{{ $flag }}
{{- end }}
{{- end }}
{{- end }}

{{/* Takes an argument, and fails if the node would reject it as a duration without a unit. */}}
{{- define "anchor.checkUnit" -}}
{{- $parts := trimPrefix "--" . | splitn "=" 2 }}
{{- if has $parts._0 (list "backup-every" "backup-verify-every" "history" "remove-dead-after") }}
{{- $text := $parts._1 | default "" | trimAll " \t\r\n\"'" }}{{/* as the node does */}}
{{- if regexMatch "^[0-9.]*[1-9][0-9.e+]*$" $text }}
{{- fail (printf "settings.%s=%s: needs a unit, such as %ss or %sh; up to 0.11.0, it meant %sms" $parts._0 $text $text $text $text) }}
{{- end }}
{{- end }}
{{- end }}
