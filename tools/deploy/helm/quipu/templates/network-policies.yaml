{{- /* An empty `from` would allow every source, so a rule with an empty list is omitted. */}}
{{- $policy := .Values.networkPolicy }}
{{- if $policy.enabled }}
{{- range $role := list "log" "gateway" "push" "media" }}
{{- $context := merge (dict "role" $role) $ }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {{- include "quipu.metadata" $context | nindent 2 }}
spec:
  podSelector:
    matchLabels: {{- include "quipu.selector" $context | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    {{- if eq $role "log" }}
    - ports: [{port: 9081}]
      from:
        - podSelector:
            matchLabels: {{- include "quipu.selector" $ | nindent 14 }}
    {{- if include "quipu.backupLocation" $ }}
    - ports: [{port: 9082}]
      from:
        - podSelector:
            matchLabels: {{- include "quipu.selector" (merge (dict "role" "backup") $) | nindent 14 }}
    {{- end }}
    {{- with $policy.admin }}
    - ports: [{port: 9082}]
      from: {{- toYaml . | nindent 8 }}
    {{- end }}
    {{- else if and (ne $role "push") $policy.clients }}
    - ports: [{port: 8080}]
      from: {{- toYaml $policy.clients | nindent 8 }}
    {{- end }}
    {{- with $policy.monitoring }}
    - ports: [{port: 8080}{{ if $.Values.istio.enabled }}, {port: 15020}{{ end }}]
      from: {{- toYaml . | nindent 8 }}
    {{- end }}
{{- end }}
{{- end }}
