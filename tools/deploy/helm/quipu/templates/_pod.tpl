{{/* The pod template of all four roles. */}}

{{/* The files of the cluster's Secret that a role needs. */}}
{{- define "quipu.secretFiles" -}}
{{- $worker := printf "ca.crt worker-%s.crt worker-%s.key" .role .role -}}
{{- if eq .role "log" -}}
ca.crt token.key log.key
{{- range untilStep 1 (add1 .Values.log.initialReplicas | int) 1 }} node-{{ . }}.crt node-{{ . }}.key cosign-{{ . }}.key{{ end -}}
{{- else if eq .role "gateway" -}}
{{ $worker }} token.key log.key number.key push-address.key
{{- else if eq .role "push" -}}
{{ $worker }} push-address.key
{{- else -}}
{{ $worker }} token-media.key
{{- end -}}
{{- end -}}

{{- define "quipu.keysVolume" -}}
name: keys
projected:
  defaultMode: 288 # 0440
  sources:
    - secret:
        name: {{ include "quipu.secretName" . }}
        items:
          {{- range include "quipu.secretFiles" . | splitList " " }}
          - {key: {{ . }}, path: {{ . }}}
          {{- end }}
    {{- if eq .role "log" }}
    {{- $replicas := int .Values.log.replicas }}
    {{- $listed := le $replicas 9 | ternary 9 (mul (div (add $replicas 99) 100) 100) }}
    # Nodes that may join later are listed, so that adding one rarely restarts the others.
    - secret:
        name: {{ include "quipu.secretName" . }}
        optional: true
        items:
          {{- range $id := untilStep (add1 .Values.log.initialReplicas | int) (add1 $listed | int) 1 }}
          {{- range list "node-%d.crt" "node-%d.key" "cosign-%d.key" }}
          - {key: {{ printf . $id }}, path: {{ printf . $id }}}
          {{- end }}
          {{- end }}
    {{- end }}
    {{- if and .Values.media.s3.url (has .role (list "log" "media")) }}
    - secret:
        name: {{ required "media.s3.url requires media.s3.existingSecret" .Values.media.s3.existingSecret }}
        items: [{key: s3.key, path: s3.key}]
    {{- end }}
    {{- range (index .Values .role).secrets }}
    - secret: {name: {{ . | quote }}}
    {{- end }}
{{- end -}}

{{- define "quipu.scheduling" -}}
{{- $values := index .Values .role -}}
{{- $selector := dict "matchLabels" (include "quipu.selector" . | fromYaml) -}}
{{- $term := dict "topologyKey" "kubernetes.io/hostname" "labelSelector" $selector -}}
{{- /* The pods that a rollout is about to remove must not count. */ -}}
{{- if and (ne .role "log") (semverCompare ">=1.31-0" .Capabilities.KubeVersion.Version) -}}
{{- $_ := set $term "matchLabelKeys" (list "pod-template-hash") -}}
{{- end -}}
affinity:
  {{- if $values.affinity }}
  {{- toYaml $values.affinity | nindent 2 }}
  {{- else if eq $values.antiAffinity "required" }}
  podAntiAffinity:
    requiredDuringSchedulingIgnoredDuringExecution:
      - {{ toYaml $term | nindent 8 | trim }}
  {{- else }}
  podAntiAffinity:
    preferredDuringSchedulingIgnoredDuringExecution:
      - weight: 100
        podAffinityTerm: {{- toYaml $term | nindent 10 }}
  {{- end }}
topologySpreadConstraints:
  {{- if $values.topologySpreadConstraints }}
  {{- toYaml $values.topologySpreadConstraints | nindent 2 }}
  {{- else }}
  {{- range list "topology.kubernetes.io/zone" "kubernetes.io/hostname" }}
  - topologyKey: {{ . }}
    maxSkew: 1
    whenUnsatisfiable: ScheduleAnyway
    labelSelector: {{- toYaml $selector | nindent 6 }}
    {{- if ne $.role "log" }}
    matchLabelKeys: [pod-template-hash]
    {{- end }}
  {{- end }}
  {{- end }}
{{- with pick $values "nodeSelector" "tolerations" }}
{{ toYaml . }}
{{- end }}
{{- if $values.priorityClassName }}
priorityClassName: {{ $values.priorityClassName | quote }}
{{- else if ($values.priorityClass).create }}
priorityClassName: {{ include "quipu.priorityClassName" . }}
{{- end }}
{{- end -}}

{{- define "quipu.pod" -}}
{{- $values := index .Values .role -}}
{{- $isLog := eq .role "log" -}}
{{- $image := .Values.image -}}
{{- $sidecar := and .Values.istio.enabled (has .role (list "gateway" "media")) -}}
{{- $shared := .Values.media.persistence -}}
{{- $hasMedia := or (eq .role "media") (and $isLog $shared.enabled) -}}
{{- $graceSeconds := add 30 ($values.drainDelaySeconds | default 0) -}}
metadata:
  labels:
    {{- include "quipu.selector" . | nindent 4 }}
    {{- if .Values.istio.enabled }}
    sidecar.istio.io/inject: {{ $sidecar | quote }}
    {{- end }}
    {{- with $values.podLabels }}{{ toYaml . | nindent 4 }}{{ end }}
  annotations:
    {{- /* Log nodes differ only in their identity. Adding or rejoining one restarts no other. */}}
    {{- $context := merge (dict "id" 0) . }}
    checksum/config: {{ include "quipu.config" $context | sha256sum }}
    {{- with $values.racks }}
    checksum/racks: {{ toJson . | sha256sum }}
    {{- end }}
    {{- if $sidecar }}
    # Peer connections have their own mutual TLS.
    traffic.sidecar.istio.io/excludeOutboundPorts: "9081"
    proxy.istio.io/config: '{"terminationDrainDuration": "{{ sub $graceSeconds 5 }}s"}'
    {{- end }}
    {{- with $values.podAnnotations }}{{ toYaml . | nindent 4 }}{{ end }}
spec:
  serviceAccountName: {{ include "quipu.fullname" . }}
  automountServiceAccountToken: false
  # quipud would read variables such as QUIPU_GATEWAY_PORT as settings.
  enableServiceLinks: false
  terminationGracePeriodSeconds: {{ $graceSeconds }}
  securityContext: {{- toYaml .Values.podSecurityContext | nindent 4 }}
  {{- with $image.pullSecrets }}
  imagePullSecrets:
    {{- range . }}
    - name: {{ . | quote }}
    {{- end }}
  {{- end }}
  {{- include "quipu.scheduling" . | nindent 2 }}
  containers:
    - name: quipud
      image: {{ include "quipu.image" . | quote }}
      imagePullPolicy: {{ $image.pullPolicy }}
      args:
        - --roles={{ .role }}
        - --config=/etc/quipu/config/{{ ternary "node-$(NODE_ID)" "quipud" $isLog }}.conf
      {{- if or $isLog $values.env }}
      env:
        {{- if $isLog }}
        - name: NODE_ID
          valueFrom:
            fieldRef: {fieldPath: "metadata.labels['apps.kubernetes.io/pod-index']"}
        {{- if not $values.racks }}
        # The API server copies this label from the Kubernetes node. Without it, the rack is empty.
        - name: QUIPU_NODE_RACK
          valueFrom:
            fieldRef: {fieldPath: "metadata.labels['topology.kubernetes.io/zone']"}
        {{- end }}
        {{- end }}
        {{- with $values.env }}{{ toYaml . | nindent 8 }}{{ end }}
      {{- end }}
      ports:
        - {name: http, containerPort: 8080}
        {{- if $isLog }}
        - {name: peer, containerPort: 9081}
        - {name: admin, containerPort: 9082}
        {{- end }}
      # A log node listens only after it has opened its journal, or has been admitted.
      startupProbe:
        httpGet: {path: /livez, port: http}
        periodSeconds: 2
        timeoutSeconds: 2
        failureThreshold: {{ ternary 900 60 $isLog }}
      livenessProbe:
        httpGet: {path: /livez, port: http}
        periodSeconds: 10
        timeoutSeconds: 5
        failureThreshold: 6
      # An election affects all pods at once, so it must not make them unready.
      readinessProbe:
        httpGet: {path: /readyz, port: http}
        periodSeconds: 3
        timeoutSeconds: 3
        failureThreshold: 3
        {{- if $isLog }}
        # Unlike minReadySeconds, this also delays evictions, and is honored by every Kubernetes
        # version under the Parallel policy.
        successThreshold: {{ div $values.minReadySeconds 3 | max 1 }}
        {{- end }}
      terminationMessagePolicy: FallbackToLogsOnError
      securityContext: {{- toYaml .Values.securityContext | nindent 8 }}
      resources: {{- toYaml $values.resources | nindent 8 }}
      volumeMounts:
        - {name: config, mountPath: /etc/quipu/config, readOnly: true}
        - {name: keys, mountPath: /etc/quipu/keys, readOnly: true}
        {{- if $isLog }}
        - {name: data, mountPath: /var/lib/quipu}
        {{- end }}
        {{- if $hasMedia }}
        - {name: media, mountPath: /var/lib/quipu-media}
        {{- end }}
  volumes:
    - name: config
      configMap: {name: {{ include "quipu.name" . }}}
    - {{ include "quipu.keysVolume" . | nindent 6 | trim }}
    {{- if and $hasMedia $shared.enabled }}
    - name: media
      persistentVolumeClaim:
        claimName: {{ $shared.existingClaim | default (print (include "quipu.fullname" .) "-media") }}
    {{- else if $hasMedia }}
    - name: media
      emptyDir: {sizeLimit: {{ $shared.size }}}
    {{- end }}
{{- end -}}
