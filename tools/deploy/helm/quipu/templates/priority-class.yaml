{{- $log := merge (dict "role" "log") . }}
{{- if and .Values.log.priorityClass.create (not .Values.log.priorityClassName) }}
apiVersion: scheduling.k8s.io/v1
kind: PriorityClass
metadata:
  name: {{ include "quipu.priorityClassName" $log }}
  labels: {{- (include "quipu.metadata" $log | fromYaml).labels | toYaml | nindent 4 }}
value: {{ int .Values.log.priorityClass.value }}
description: A Quipu log pod can run only where its volume is, so other pods must make room for it.
{{- end }}
