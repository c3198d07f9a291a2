{{/*
Names, labels and addresses. A template that depends on the role takes the chart's context with
the additional key `role`, which `merge (dict "role" ROLE) $` creates.
*/}}

{{/* The limit leaves room for the suffixes that Kubernetes adds to a StatefulSet's name. */}}
{{- define "quipu.fullname" -}}
{{- $name := contains "quipu" .Release.Name | ternary .Release.Name (print .Release.Name "-quipu") -}}
{{- .Values.fullnameOverride | default $name | trunc 47 | trimSuffix "-" -}}
{{- end -}}

{{- define "quipu.name" -}}
{{ include "quipu.fullname" . }}{{ with .role }}-{{ . }}{{ end }}
{{- end -}}

{{- define "quipu.clusterName" -}}
{{ .Values.clusterName | default .Release.Name }}
{{- end -}}

{{- define "quipu.secretName" -}}
{{ .Values.existingSecret | default (print (include "quipu.clusterName" .) "-quipu-keys" | lower) }}
{{- end -}}

{{/* A PriorityClass belongs to no namespace, so its name includes that of the release. */}}
{{- define "quipu.priorityClassName" -}}
{{ include "quipu.name" . }}.{{ .Release.Namespace }}
{{- end -}}

{{/* The DNS name of the role's Service. */}}
{{- define "quipu.host" -}}
{{ include "quipu.name" . }}.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end -}}

{{/* The peer address of a log node. Takes (list CONTEXT ID). */}}
{{- define "quipu.peerAddress" -}}
{{- $log := merge (dict "role" "log") (first .) -}}
{{ include "quipu.name" $log }}-{{ last . }}.{{ include "quipu.host" $log }}:9081
{{- end -}}

{{- define "quipu.selector" -}}
app.kubernetes.io/name: quipu
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- with .role }}
app.kubernetes.io/component: {{ . }}
{{- end }}
{{- end -}}

{{- define "quipu.metadata" -}}
name: {{ include "quipu.name" . }}
namespace: {{ .Release.Namespace | quote }}
labels:
  {{- include "quipu.selector" . | nindent 2 }}
  app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
  app.kubernetes.io/managed-by: {{ .Release.Service }}
  helm.sh/chart: {{ .Chart.Name }}-{{ .Chart.Version | replace "+" "_" }}
{{- end -}}

{{- define "quipu.image" -}}
{{- with .Values.image -}}
{{ .repository }}{{ if .digest }}@{{ .digest }}{{ else }}:{{ .tag | default $.Chart.AppVersion }}{{ end }}
{{- end -}}
{{- end -}}

{{/* The destination of the continuous backup, or nothing if there is none. */}}
{{- define "quipu.backupLocation" -}}
{{- with .Values.backup -}}
{{- if and .s3.url .existingClaim -}}
{{- fail "set only one of backup.s3.url and backup.existingClaim" -}}
{{- else if .s3.url -}}
{{ .s3.url }}{{ contains "?" .s3.url | ternary "&" "?" }}key=/etc/quipu/backup/s3.key
{{- else if .existingClaim -}}
/var/lib/quipu-backup/live
{{- end -}}
{{- end -}}
{{- end -}}
