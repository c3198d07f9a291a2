{{- if include "quipu.backupLocation" . }}
{{- $backup := merge (dict "role" "backup") . }}
{{- $values := .Values.backup }}
{{- $addresses := list }}
{{- range $id := untilStep 1 (add1 .Values.log.initialReplicas | int) 1 }}
{{- $addresses = include "quipu.peerAddress" (list $ $id) | replace ":9081" ":9082" | append $addresses }}
{{- end }}
{{- $context := dict "addresses" $addresses "discover" true "ca" "/etc/quipu/backup/ca.crt" }}
{{- $_ := set $context "cert" "/etc/quipu/backup/admin-backup.crt" }}
{{- $_ := set $context "key" "/etc/quipu/backup/admin-backup.key" }}
apiVersion: v1
kind: ConfigMap
metadata: {{- include "quipu.metadata" $backup | nindent 2 }}
data:
  contexts.json: {{ dict "current" "cluster" "contexts" (dict "cluster" $context) | toJson | quote }}
---
apiVersion: apps/v1
kind: Deployment
metadata: {{- include "quipu.metadata" $backup | nindent 2 }}
spec:
  # Only one process may write to a backup.
  replicas: 1
  strategy: {type: Recreate}
  selector:
    matchLabels: {{- include "quipu.selector" $backup | nindent 6 }}
  template:
    metadata:
      labels:
        {{- include "quipu.selector" $backup | nindent 8 }}
        {{- if .Values.istio.enabled }}
        sidecar.istio.io/inject: "false"
        {{- end }}
      {{- with $values.podAnnotations }}
      annotations: {{- toYaml . | nindent 8 }}
      {{- end }}
    spec:
      serviceAccountName: {{ include "quipu.fullname" . }}
      automountServiceAccountToken: false
      enableServiceLinks: false
      terminationGracePeriodSeconds: 10
      securityContext: {{- toYaml .Values.podSecurityContext | nindent 8 }}
      {{- with .Values.image.pullSecrets }}
      imagePullSecrets:
        {{- range . }}
        - name: {{ . | quote }}
        {{- end }}
      {{- end }}
      {{- with pick $values "nodeSelector" "tolerations" "affinity" "priorityClassName" }}
      {{- toYaml . | nindent 6 }}
      {{- end }}
      containers:
        - name: backup
          image: {{ include "quipu.image" . | quote }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          command: [quipuctl]
          args:
            - backup
            - --follow
            - {{ print "--to=" (include "quipu.backupLocation" .) | quote }}
            - --encryption-key=/etc/quipu/backup/backup.key
            {{- range $values.args }}
            - {{ . | quote }}
            {{- end }}
          env:
            - {name: XDG_CONFIG_HOME, value: /etc/quipu/config}
            {{- with $values.env }}{{ toYaml . | nindent 12 }}{{ end }}
          terminationMessagePolicy: FallbackToLogsOnError
          securityContext: {{- toYaml .Values.securityContext | nindent 12 }}
          resources: {{- toYaml $values.resources | nindent 12 }}
          volumeMounts:
            - {name: config, mountPath: /etc/quipu/config/quipu, readOnly: true}
            - {name: backup-keys, mountPath: /etc/quipu/backup, readOnly: true}
            {{- if $values.existingClaim }}
            - {name: backup, mountPath: /var/lib/quipu-backup}
            {{- end }}
      volumes:
        - name: config
          configMap: {name: {{ include "quipu.name" $backup }}}
        - name: backup-keys
          projected:
            defaultMode: 288 # 0440
            sources:
              - secret:
                  name: {{ include "quipu.secretName" . }}
                  items: [{key: ca.crt, path: ca.crt}]
              - secret:
                  name: {{ required "a backup requires backup.existingSecret" $values.existingSecret }}
        {{- with $values.existingClaim }}
        - name: backup
          persistentVolumeClaim: {claimName: {{ . | quote }}}
        {{- end }}
{{- end }}
