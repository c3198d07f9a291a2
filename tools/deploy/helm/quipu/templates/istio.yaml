{{- define "quipu.istioDestination" -}}
route:
  - destination:
      host: {{ include "quipu.host" . }}
      port: {number: 8080}
{{- end -}}

{{- if .Values.istio.enabled }}
{{- if not (and .Values.istio.hosts .Values.istio.gateways) }}
{{- fail "istio.enabled requires istio.hosts and istio.gateways" }}
{{- end }}
{{- $gateway := include "quipu.istioDestination" (merge (dict "role" "gateway") .) }}
{{- $media := include "quipu.istioDestination" (merge (dict "role" "media") .) }}
{{- $mediaPaths := "^/v1/(media|pictures)(/.*)?$" }}
{{- /* A 503 from Quipu carries Retry-After, and is left to the client. */}}
{{- $retry := `{attempts: 2, retryOn: "connect-failure,refused-stream,reset"}` }}
apiVersion: networking.istio.io/v1
kind: VirtualService
metadata: {{- include "quipu.metadata" . | nindent 2 }}
spec:
  hosts: {{ toJson .Values.istio.hosts }}
  gateways: {{ toJson .Values.istio.gateways }}
  # The first matching route applies. Streams and transfers have no timeout, and the other
  # timeouts exceed the longest long poll.
  http:
    - name: metrics
      match: [{uri: {exact: /metrics}}]
      directResponse: {status: 404}
    - name: stream
      match: [{uri: {exact: /v1/stream}}]
      retries: {{ $retry }}
      {{- $gateway | nindent 6 }}
    - name: download
      match: [{uri: {regex: {{ quote $mediaPaths }}}, method: {regex: GET|HEAD}}]
      retries: {{ $retry }}
      {{- $media | nindent 6 }}
    - name: upload
      match: [{uri: {regex: {{ quote $mediaPaths }}}}]
      retries: {attempts: 0}
      {{- $media | nindent 6 }}
    # The log deduplicates sends by their sequence number.
    - name: idempotent
      match:
        - method: {regex: GET|HEAD}
        - method: {exact: PUT}
          uri: {regex: "^/((v1|api)/messages/[^/]+|v1/groups/[^/]+/messages)$"}
      timeout: 60s
      retries: {{ $retry }}
      {{- $gateway | nindent 6 }}
    - name: other
      timeout: 60s
      retries: {attempts: 0}
      {{- $gateway | nindent 6 }}
{{- range $role := list "gateway" "media" }}
{{- $context := merge (dict "role" $role) $ }}
---
apiVersion: networking.istio.io/v1
kind: DestinationRule
metadata: {{- include "quipu.metadata" $context | nindent 2 }}
spec:
  host: {{ include "quipu.host" $context }}
  trafficPolicy:
    loadBalancer:
      {{- if and (eq $role "media") (not $.Values.media.persistence.enabled) }}
      # Only the pod that holds an incomplete upload can resume it.
      consistentHash: {useSourceIp: true}
      {{- else }}
      simple: LEAST_REQUEST
      {{- end }}
    connectionPool:
      tcp: {connectTimeout: 2s}
      # quipud closes idle connections after 60 s.
      http: {idleTimeout: 30s}
---
apiVersion: security.istio.io/v1
kind: PeerAuthentication
metadata: {{- include "quipu.metadata" $context | nindent 2 }}
spec:
  selector:
    matchLabels: {{- include "quipu.selector" $context | nindent 6 }}
  mtls: {mode: {{ $.Values.istio.mtls }}}
{{- end }}
{{- end }}
