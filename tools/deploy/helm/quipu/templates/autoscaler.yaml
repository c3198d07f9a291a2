{{- $gateway := merge (dict "role" "gateway") . }}
{{- with .Values.gateway.autoscaling }}
{{- if .enabled }}
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata: {{- include "quipu.metadata" $gateway | nindent 2 }}
spec:
  scaleTargetRef:
    apiVersion: apps/v1
    kind: Deployment
    name: {{ include "quipu.name" $gateway }}
  minReplicas: {{ .minReplicas }}
  maxReplicas: {{ .maxReplicas }}
  metrics:
    {{- range $resource, $percent := pick . "cpu" "memory" }}
    - type: Resource
      resource:
        name: {{ $resource }}
        target: {type: Utilization, averageUtilization: {{ $percent }}}
    {{- end }}
    {{- with .connections }}
    - type: Pods
      pods:
        metric: {name: quipu_sessions}
        target: {type: AverageValue, averageValue: {{ int64 . | quote }}}
    {{- end }}
  behavior: {{- toYaml .behavior | nindent 4 }}
{{- end }}
{{- end }}
