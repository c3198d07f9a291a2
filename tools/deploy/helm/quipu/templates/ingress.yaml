{{- with .Values.ingress }}
{{- if .enabled }}
{{- $host := required "ingress.enabled requires ingress.host" .host }}
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  {{- include "quipu.metadata" $ | nindent 2 }}
  {{- with .annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  {{- with .className }}
  ingressClassName: {{ . | quote }}
  {{- end }}
  {{- with .tlsSecret }}
  tls:
    - hosts: [{{ $host | quote }}]
      secretName: {{ . | quote }}
  {{- end }}
  rules:
    - host: {{ $host | quote }}
      http:
        paths:
          {{- range list "/v1/media" "/v1/pictures" "/" }}
          - path: {{ . }}
            pathType: Prefix
            backend:
              service:
                name: {{ include "quipu.fullname" $ }}-{{ eq . "/" | ternary "gateway" "media" }}
                port: {name: http}
          {{- end }}
{{- end }}
{{- end }}
