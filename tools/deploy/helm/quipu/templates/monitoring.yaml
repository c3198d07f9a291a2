{{- /* The files under files/ are symbolic links, which `helm package` replaces by copies. */}}
{{- $metadata := include "quipu.metadata" . | fromYaml }}
{{- with .Values.monitoring.podMonitor }}
{{- if .enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata: {{- merge (deepCopy $metadata) (pick . "labels") | toYaml | nindent 2 }}
spec:
  selector:
    matchLabels: {{- include "quipu.selector" $ | nindent 6 }}
  podMetricsEndpoints:
    - port: http
      path: /metrics
      interval: {{ .interval }}
      relabelings:
        - targetLabel: quipu_cluster
          replacement: {{ include "quipu.clusterName" $ | quote }}
        # A log node keeps its pod's name when it restarts, but not its address.
        - targetLabel: instance
          sourceLabels: [__meta_kubernetes_pod_name]
{{- end }}
{{- end }}
{{- with .Values.monitoring.prometheusRule }}
{{- if .enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata: {{- merge (deepCopy $metadata) (pick . "labels") | toYaml | nindent 2 }}
spec:
  {{- $.Files.Get "files/alerts.yaml" | replace "https://docs.example.org/quipu" .docsUrl | fromYaml | toYaml | nindent 2 }}
{{- end }}
{{- end }}
{{- with .Values.monitoring.dashboards }}
{{- if .enabled }}
---
apiVersion: v1
kind: ConfigMap
{{- $name := dict "name" (print $metadata.name "-dashboards") }}
metadata: {{- merge $name $metadata (pick . "labels") | toYaml | nindent 2 }}
data:
  {{- range $path, $content := $.Files.Glob "files/dashboards/*.json" }}
  quipu-{{ base $path }}: {{ toString $content | quote }}
  {{- end }}
{{- end }}
{{- end }}
