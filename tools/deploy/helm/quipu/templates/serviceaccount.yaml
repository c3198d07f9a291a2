# Quipu does not use the Kubernetes API. The account has no permissions and only identifies the pods.
apiVersion: v1
kind: ServiceAccount
metadata: {{- include "quipu.metadata" . | nindent 2 }}
automountServiceAccountToken: false
