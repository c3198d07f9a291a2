{{- $log := merge (dict "role" "log") . }}
{{- if lt (int .Values.log.replicas) (int .Values.log.initialReplicas) }}
{{- fail "log.replicas must not be less than log.initialReplicas" }}
{{- end }}
apiVersion: v1
kind: ConfigMap
metadata: {{- include "quipu.metadata" $log | nindent 2 }}
data:
  {{- range $id := untilStep 1 (add1 .Values.log.replicas | int) 1 }}
  node-{{ $id }}.conf: |
    {{- include "quipu.config" (merge (dict "id" $id) $log) | trim | nindent 4 }}
  {{- end }}
---
apiVersion: v1
kind: Service
metadata: {{- include "quipu.metadata" $log | nindent 2 }}
spec:
  clusterIP: None
  # A node becomes ready only after it has reached its peers under these names.
  publishNotReadyAddresses: true
  selector: {{- include "quipu.selector" $log | nindent 4 }}
  ports:
    - {name: peer, port: 9081, targetPort: peer, appProtocol: tcp}
    - {name: admin, port: 9082, targetPort: admin, appProtocol: tcp}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {{- include "quipu.metadata" $log | nindent 2 }}
spec:
  serviceName: {{ include "quipu.name" $log }}
  replicas: {{ .Values.log.replicas }}
  # A pod's ordinal is its node ID.
  ordinals: {start: 1}
  # The first node cannot become ready without a quorum. Updates still replace one pod at a time.
  podManagementPolicy: Parallel
  updateStrategy: {type: RollingUpdate}
  selector:
    matchLabels: {{- include "quipu.selector" $log | nindent 6 }}
  template: {{- include "quipu.pod" $log | nindent 4 }}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.log.persistence.storageClass }}
        storageClassName: {{ . | quote }}
        {{- end }}
        resources:
          requests: {storage: {{ .Values.log.persistence.size }}}
