{{/* Generates quipud's configuration files. */}}

{{/* Formats {SECTION: {KEY: VALUE}} as INI. Helm reads all numbers as floating point. */}}
{{- define "quipu.ini" -}}
{{- range $section, $settings := . -}}
[{{ $section }}]
{{ range $key, $value := $settings -}}
{{- if kindIs "bool" $value }}{{ $value = ternary "yes" "no" $value }}{{ end -}}
{{- if kindIs "float64" $value }}{{ $value = int64 $value }}{{ end -}}
{{- range kindIs "slice" $value | ternary $value (list $value) -}}
{{ $key }} = {{ . }}
{{ end -}}
{{- end -}}
{{- end -}}
{{- end -}}

{{/* The settings that the chart chooses for a role. For a log node, `id` is its node ID. */}}
{{- define "quipu.settings" -}}
{{- $values := index .Values .role -}}
{{- $any := ternary "[::]" "0.0.0.0" .Values.ipv6 -}}
{{- $certificate := eq .role "log" | ternary (print "node-" .id) (print "worker-" .role) -}}
node:
  cluster: {{ include "quipu.clusterName" . | quote }}
  keys: /etc/quipu/keys
  {{- if eq .role "log" }}
  id: {{ .id }}
  {{- with get $values.racks (toString .id) }}
  rack: {{ . | quote }}
  {{- end }}
  data: /var/lib/quipu/data
  join: {{ or (gt .id (int $values.initialReplicas)) (has (toString .id) (toStrings $values.rejoin)) }}
  {{- end }}
tls:
  ca: /etc/quipu/keys/ca.crt
  cert: /etc/quipu/keys/{{ $certificate }}.crt
  key: /etc/quipu/keys/{{ $certificate }}.key
{{- if eq .role "media" }}
tokens:
  key: /etc/quipu/keys/token-media.key
{{- end }}
gateway:
  listen: "{{ $any }}:8080"
  insecure: true
  {{- if has .role (list "gateway" "media") }}
  drain_delay: {{ $values.drainDelaySeconds }}s
  forwarded: true
  {{- $sidecar := .Values.istio.enabled | ternary (list "127.0.0.6" "::6") list }}
  trusted_proxies: {{ concat .Values.trustedProxies $sidecar | toJson }}
  {{- end }}
{{- if eq .role "log" }}
peers:
  listen: "{{ $any }}:9081"
  {{- range $id := append (untilStep 1 (add1 $values.initialReplicas | int) 1) .id | uniq }}
  "{{ $id }}": {{ include "quipu.peerAddress" (list $ $id) }}
  {{- end }}
admin:
  listen: "{{ $any }}:9082"
audit:
  key: /etc/quipu/keys/cosign-{{ .id }}.key
{{- with include "quipu.backupLocation" . }}
backup:
  location: {{ quote . }}
{{- end }}
{{- else }}
peers:
  seeds: {{ include "quipu.host" (merge (dict "role" "log") .) }}:9081
{{- end }}
{{- if has .role (list "log" "gateway") }}
transparency:
  key: /etc/quipu/keys/log.key
{{- end }}
{{- if eq .role "gateway" }}
registration:
  key: /etc/quipu/keys/number.key
{{- end }}
{{- if has .role (list "log" "media") }}
media:
  {{- if or .Values.media.persistence.enabled (eq .role "media") }}
  path: /var/lib/quipu-media/media
  {{- end }}
  {{- with .Values.media.s3.url }}
  store: {{ print . (contains "?" . | ternary "&" "?") "key=/etc/quipu/keys/s3.key" | quote }}
  {{- end }}
{{- end }}
{{- end -}}

{{/* A configuration file: the chart's settings, overridden by `config` and by ROLE.config. */}}
{{- define "quipu.config" -}}
{{- $settings := include "quipu.settings" . | fromYaml -}}
{{- range list .Values.config (index .Values .role).config -}}
{{- $settings = mergeOverwrite $settings (deepCopy (. | default dict)) -}}
{{- end -}}
{{- include "quipu.ini" $settings -}}
{{- end -}}
