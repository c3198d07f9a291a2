{{- if .Values.podDisruptionBudgets.enabled }}
{{- range $role := list "log" "gateway" "push" "media" }}
{{- $context := merge (dict "role" $role) $ }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {{- include "quipu.metadata" $context | nindent 2 }}
spec:
  # A shard may have only three replicas, however many log nodes exist.
  maxUnavailable: {{ eq $role "log" | ternary 1 "10%" }}
  {{- if ne $role "log" }}
  unhealthyPodEvictionPolicy: AlwaysAllow
  {{- end }}
  selector:
    matchLabels: {{- include "quipu.selector" $context | nindent 6 }}
{{- end }}
{{- end }}
