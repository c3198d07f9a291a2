{{- with .Values.media.persistence }}
{{- if not (or .enabled $.Values.media.s3.url) }}
{{- fail "attachments need storage: set media.persistence.enabled or media.s3.url" }}
{{- end }}
{{- if and .enabled (not .existingClaim) }}
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  {{- include "quipu.metadata" (merge (dict "role" "media") $) | nindent 2 }}
  annotations:
    # Like the volumes of the log nodes, this one outlives the release.
    helm.sh/resource-policy: keep
spec:
  accessModes: [ReadWriteMany]
  {{- with .storageClass }}
  storageClassName: {{ . | quote }}
  {{- end }}
  resources:
    requests: {storage: {{ .size }}}
{{- end }}
{{- end }}
