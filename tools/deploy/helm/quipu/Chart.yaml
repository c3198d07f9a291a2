apiVersion: v2
name: quipu
description: A replicated message log with an end-to-end encrypted messenger
type: application
version: 0.1.0
appVersion: "0.1.0"
# The StatefulSet uses a start ordinal, and the label apps.kubernetes.io/pod-index.
kubeVersion: ">=1.28.0-0"
