{{- range $role := list "gateway" "push" "media" }}
{{- $context := merge (dict "role" $role) $ }}
{{- $values := index $.Values $role }}
---
apiVersion: v1
kind: ConfigMap
metadata: {{- include "quipu.metadata" $context | nindent 2 }}
data:
  quipud.conf: |
    {{- include "quipu.config" $context | trim | nindent 4 }}
---
apiVersion: apps/v1
kind: Deployment
metadata: {{- include "quipu.metadata" $context | nindent 2 }}
spec:
  {{- if not ($values.autoscaling).enabled }}
  replicas: {{ $values.replicas }}
  {{- end }}
  strategy:
    rollingUpdate: {maxUnavailable: 0, maxSurge: 10%}
  # Load balancers need time to start using a new pod before an old one stops.
  minReadySeconds: 5
  selector:
    matchLabels: {{- include "quipu.selector" $context | nindent 6 }}
  template: {{- include "quipu.pod" $context | nindent 4 }}
{{- with $values.service }}
---
apiVersion: v1
kind: Service
metadata:
  {{- include "quipu.metadata" $context | nindent 2 }}
  {{- with .annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  {{- if .headless }}
  clusterIP: None
  {{- end }}
  selector: {{- include "quipu.selector" $context | nindent 4 }}
  ports:
    - {name: http, port: 8080, targetPort: http}
{{- end }}
{{- end }}
