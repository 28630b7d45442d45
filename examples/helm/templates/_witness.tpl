{{/*
The witness's values as JSON, after validation, with its `kind`: "s3", "cluster", "volume", or ""
without a witness.
*/}}
{{- define "anchor.witness" -}}
{{- $witness := .Values.witness | default dict | deepCopy }}
{{- $location := $witness.location | default "" }}
{{- $kind := "" }}
{{- if $witness.volume }}
{{- $kind = "volume" }}
{{- $location = $location | default (printf "/witness/%s.%s" (include "anchor.name" .) .Release.Namespace) }}
{{- if not (hasPrefix "/witness/" $location) }}
{{- fail "witness.location: with witness.volume, leave it empty or set it to /witness/NAME" }}
{{- end }}
{{- if or (hasKey $witness.volume "emptyDir") (hasKey $witness.volume "ephemeral") }}
{{- fail "witness.volume: all pods must share it; use a ReadWriteMany claim or NFS" }}
{{- end }}
{{- else if hasPrefix "/" $location }}
{{- fail "witness.location: a directory needs witness.volume, which is mounted at /witness" }}
{{- else if and (hasPrefix "http://" $location) $witness.secret (not (get .Values.settings "witness-hosts")) }}
{{- fail "witness.secret: a token is sent only over TLS; use https:// in witness.location, or no Secret" }}
{{- else if $location }}
{{- $kind = ternary "s3" "cluster" (hasPrefix "s3://" $location) }}
{{- end }}
{{- merge (dict "kind" $kind "location" $location) $witness | toJson }}
{{- end }}

{{/* The Secrets for S3, as JSON. Backups and the witness read the same AWS_* variables. */}}
{{- define "anchor.s3" -}}
{{- $s3 := .Values.backupLocation | default dict | deepCopy }}
{{- $witness := include "anchor.witness" . | fromJson }}
{{- range $field := list "secret" "caSecret" }}
{{- if and (eq $witness.kind "s3") (get $witness $field) }}
{{- if not (has (get $s3 $field) (list "" (get $witness $field))) }}
{{- fail (printf "witness.%s: backups and the witness share their S3 settings, so it must equal backupLocation.%s" $field $field) }}
{{- end }}
{{- $_ := set $s3 $field (get $witness $field) }}
{{- end }}
{{- end }}
{{- toJson $s3 }}
{{- end }}
