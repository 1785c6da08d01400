{{/* The pod template of the nodes. */}}
{{- define "pilgrimage.pod" }}
{{- $name := include "pilgrimage.name" . }}
{{- $domain := include "pilgrimage.podDomain" . }}
{{- $scheme := include "pilgrimage.scheme" . }}
{{- $founders := int .Values.initialReplicas }}
{{- $join := list }}
{{- range until $founders }}
{{- $join = append $join (printf "%s-%d.%s:%d" $name . $domain (int $.Values.ports.peer)) }}
{{- end }}

{{- $url := printf "%s://$(POD_NAME).%s:%d" $scheme $domain (int .Values.ports.http) }}
{{- $settings := dict
  "id" "$(POD_NAME)"
  "storage" "/data/node"
  "listen" (printf "0.0.0.0:%d" (int .Values.ports.http))
  "advertise" $url
  "url" $url
  "peer_listen" (printf "0.0.0.0:%d" (int .Values.ports.peer))
  "peer_advertise" (printf "$(POD_NAME).%s:%d" $domain (int .Values.ports.peer))
  "join" (join "," $join)
  "state_dir" "/run/pilgrimage/state"
  "cluster_secret_file" "/run/pilgrimage/cluster.key"
  "auth" "true"
  "admin_password_file" "/etc/pilgrimage/admin/password"
  "scaler" "kubernetes"
  "scaler_service_account" "/var/run/secrets/kubernetes.io/serviceaccount"
}}
{{- $secrets := dict
  "cluster" .Values.clusterKey.existingSecret
  "admin" .Values.adminPassword.existingSecret
}}
{{- if .Values.tls.enabled }}
{{- $_ := set $secrets "tls" .Values.tls.existingSecret }}
{{- $_ = set $settings "tls_cert" "/etc/pilgrimage/tls/tls.crt" }}
{{- $_ = set $settings "tls_key" "/etc/pilgrimage/tls/tls.key" }}
{{- if not .Values.tls.existingSecret }}
{{- $_ = set $settings "ca_file" "/etc/pilgrimage/tls/ca.crt" }}
{{- end }}
{{- else }}
{{- $_ := set $settings "allow_plaintext" "true" }}
{{- end }}
{{- if .Values.masterKey.enabled }}
{{- $_ := set $secrets "master" .Values.masterKey.existingSecret }}
{{- $_ = set $settings "master_key_file" "/etc/pilgrimage/master/master.key" }}
{{- end }}
{{- $store := .Values.objectStore | default dict }}
{{- if $store.url }}
{{- $_ := set $settings "object_store" $store.url }}
{{- $_ = set $settings "restore" ($store.restore | default false) }}
{{- else if or $store.region $store.endpoint $store.allowHttp $store.existingSecret $store.restore }}
{{- fail "the values of objectStore need objectStore.url, or nothing would be uploaded" }}
{{- end }}
{{- $kafkaPort := include "pilgrimage.kafkaPort" . }}
{{- $kafkaAddress := (.Values.kafka | default dict).advertise }}
{{- if $kafkaPort }}
{{- if has (int $kafkaPort) (list (int .Values.ports.http) (int .Values.ports.peer)) }}
{{- fail "kafka.port must differ from ports.http and ports.peer" }}
{{- end }}
{{- if and $kafkaAddress (not (regexMatch `\$\(POD_NAME\).*:[0-9]+$` $kafkaAddress)) }}
{{- fail "kafka.advertise must be HOST:PORT with $(POD_NAME) in HOST, since each pod needs an address of its own" }}
{{- end }}
{{- $_ := set $settings "kafka_listen" (print "0.0.0.0:" $kafkaPort) }}
{{- $_ = set $settings "kafka_advertise" ($kafkaAddress | default (printf "$(POD_NAME).%s:%s" $domain $kafkaPort)) }}
{{- else if $kafkaAddress }}
{{- fail "kafka.advertise needs kafka.enabled=true" }}
{{- end }}
{{- $externalPort := include "pilgrimage.kafkaExternalPort" . }}
{{- if $externalPort }}
{{- if not $kafkaPort }}
{{- fail "kafka.externalAdvertise needs kafka.enabled=true" }}
{{- else if has (int $externalPort) (list (int .Values.ports.http) (int .Values.ports.peer) (int $kafkaPort)) }}
{{- fail "kafka.externalPort must differ from kafka.port, ports.http and ports.peer" }}
{{- else if not (regexMatch `\$\(POD_NAME\).*:[0-9]+$` .Values.kafka.externalAdvertise) }}
{{- fail "kafka.externalAdvertise must be HOST:PORT with $(POD_NAME) in HOST, since each pod needs an address of its own" }}
{{- end }}
{{- $_ := set $settings "kafka_listen" (print $settings.kafka_listen ",external=0.0.0.0:" $externalPort) }}
{{- $_ = set $settings "kafka_advertise" (print $settings.kafka_advertise ",external=" .Values.kafka.externalAdvertise) }}
{{- end }}
{{- /* With an object store, a node also uploads what is left. */}}
{{- $shutdownSeconds := int (.Values.shutdownTimeoutSeconds | default (empty $store.url | ternary 50 290)) }}
{{- $_ := set $settings "shutdown_timeout" (printf "%ds" $shutdownSeconds) }}
{{- range $key, $value := .Values.settings }}
{{- if has $key (list "kafka_listen" "kafka_advertise") }}
{{- fail (printf "settings.%s cannot be set: use kafka.enabled, kafka.port and kafka.advertise" $key) }}
{{- end }}
{{- if or (hasKey $settings $key) (has $key (list "bootstrap" "bootstrap_expect" "nodes" "object_store" "restore")) }}
{{- fail (printf "settings.%s cannot be set: the chart manages it" $key) }}
{{- end }}
{{- /* toJson writes large numbers without an exponent; Kubernetes reads $$ as $. */}}
{{- $text := kindIs "float64" $value | ternary (toJson $value) (join "," $value) }}
{{- $_ := set $settings $key (replace "$" "$$" $text) }}
{{- end }}
{{- /* A node finds its container's limit itself. */}}
{{- if not (or $settings.memory_limit ((.Values.resources).limits).memory) }}
{{- $_ := set $settings "memory_limit" "1GiB" }}
{{- end }}

{{- $ca := .Values.extraCa | default dict }}
{{- $hasCa := or $ca.existingConfigMap $ca.existingSecret }}
{{- if and $ca.existingConfigMap $ca.existingSecret }}
{{- fail "extraCa takes existingConfigMap or existingSecret, not both" }}
{{- end }}
{{- $rackFrom := include "pilgrimage.rackFrom" . -}}
metadata:
  labels: {{- include "pilgrimage.selector" . | nindent 4 }}
  {{- with .Values.podAnnotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  serviceAccountName: {{ $name }}
  # They would add variables that begin with PILGRIMAGE_.
  enableServiceLinks: false
  # The preStop hook and the node's own deadline fit into it.
  terminationGracePeriodSeconds: {{ add $shutdownSeconds 10 }}
  {{- include "pilgrimage.podSpec" . | nindent 2 }}
  affinity:
    {{- with .Values.affinity }}
    {{- toYaml . | nindent 4 }}
    {{- else }}
    podAntiAffinity:
      preferredDuringSchedulingIgnoredDuringExecution:
        - weight: 100
          podAffinityTerm:
            topologyKey: kubernetes.io/hostname
            labelSelector:
              matchLabels: {{- include "pilgrimage.selector" . | nindent 16 }}
    {{- end }}
  topologySpreadConstraints:
    {{- with .Values.topologySpreadConstraints }}
    {{- toYaml . | nindent 4 }}
    {{- else }}
    - maxSkew: 1
      topologyKey: topology.kubernetes.io/zone
      # A volume ties its pod to a zone, and some clusters have none.
      whenUnsatisfiable: ScheduleAnyway
      labelSelector:
        matchLabels: {{- include "pilgrimage.selector" . | nindent 10 }}
    {{- end }}
  {{- if eq $rackFrom "nodeLabel" }}
  initContainers:
    - name: zone
      {{- include "pilgrimage.container" . | nindent 6 }}
      command:
        - bash
        - -c
        - |
          {{- include "pilgrimage.script" (list . "zone") | nindent 10 }}
      env:
        - name: NODE_NAME
          valueFrom: { fieldRef: { fieldPath: spec.nodeName } }
        - { name: SERVICE_ACCOUNT, value: /var/run/secrets/kubernetes.io/serviceaccount }
        - { name: ZONE_FILE, value: /run/pilgrimage/zone }
      resources: {{- toYaml .Values.resources | nindent 8 }}
      volumeMounts:
        - { name: run, mountPath: /run/pilgrimage }
        - { name: tmp, mountPath: /tmp }
  {{- end }}
  containers:
    - name: pilgrimage
      {{- include "pilgrimage.container" . | nindent 6 }}
      command:
        - sh
        - -ec
        - |
          # A node refuses a cluster key that its group can read, and a Secret's files belong to root.
          install -m 600 /etc/pilgrimage/cluster/cluster.key "$PILGRIMAGE_CLUSTER_SECRET_FILE"
          # Only nodes that list one another may found the cluster; others could found a second one.
          if [ "${POD_NAME##*-}" -lt {{ $founders }} ]; then export PILGRIMAGE_BOOTSTRAP_EXPECT={{ $founders }}; fi
          # Only a pod with an IPv6 address listens on IPv6, which other machines may have disabled.
          case "$POD_IP" in *:*)
            export PILGRIMAGE_LISTEN="[::]:{{ int .Values.ports.http }}" PILGRIMAGE_PEER_LISTEN="[::]:{{ int .Values.ports.peer }}"
            {{- with $kafkaPort }}
            export PILGRIMAGE_KAFKA_LISTEN="[::]:{{ . }}{{ with $externalPort }},external=[::]:{{ . }}{{ end }}"
            {{- end }}
          esac
          {{- if eq $rackFrom "nodeLabel" }}
          read -r POD_ZONE < /run/pilgrimage/zone
          {{- end }}
          {{- if ne $rackFrom "none" }}
          if [ -n "$POD_ZONE" ]; then export PILGRIMAGE_RACK="$POD_ZONE"; fi
          {{- end }}
          exec pilgrimage start
      env:
        - name: POD_NAME
          valueFrom: { fieldRef: { fieldPath: metadata.name } }
        - name: POD_IP
          valueFrom: { fieldRef: { fieldPath: status.podIP } }
        {{- if eq $rackFrom "podLabel" }}
        - name: POD_ZONE
          valueFrom: { fieldRef: { fieldPath: "metadata.labels['topology.kubernetes.io/zone']" } }
        {{- end }}
        {{- if $hasCa }}
        # Either variable replaces the image's CAs, so the second adds them again.
        - { name: SSL_CERT_FILE, value: /etc/pilgrimage/ca/ca.crt }
        - { name: SSL_CERT_DIR, value: /etc/ssl/certs }
        {{- end }}
        {{- range $variable, $value := dict "AWS_REGION" $store.region "AWS_ENDPOINT_URL" $store.endpoint "AWS_ALLOW_HTTP" $store.allowHttp }}
        {{- if $value }}
        - { name: {{ $variable }}, value: {{ quote $value }} }
        {{- end }}
        {{- end }}
        {{- if $store.existingSecret }}
        {{- range list "AWS_ACCESS_KEY_ID" "AWS_SECRET_ACCESS_KEY" }}
        - name: {{ . }}
          valueFrom: { secretKeyRef: { name: {{ quote $store.existingSecret }}, key: {{ . }} } }
        {{- end }}
        {{- end }}
        {{- range $key, $value := $settings }}
        - { name: PILGRIMAGE_{{ upper $key }}, value: {{ quote $value }} }
        {{- end }}
        {{- with .Values.extraEnv }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      ports:
        - { name: http, containerPort: {{ .Values.ports.http }} }
        - { name: peer, containerPort: {{ .Values.ports.peer }} }
        - { name: gossip, containerPort: {{ .Values.ports.peer }}, protocol: UDP }
        {{- with $kafkaPort }}
        - { name: kafka, containerPort: {{ . }} }
        {{- end }}
        {{- with $externalPort }}
        - { name: kafka-external, containerPort: {{ . }} }
        {{- end }}
      # /healthz also succeeds while a node recovers its logs or waits for the others, so it needs no startup probe.
      livenessProbe:
        httpGet: { path: /healthz, port: http, scheme: {{ upper $scheme }} }
        periodSeconds: 10
        timeoutSeconds: 5
        failureThreshold: 6
      readinessProbe:
        httpGet: { path: /readyz, port: http, scheme: {{ upper $scheme }} }
        periodSeconds: 2
        timeoutSeconds: 2
      lifecycle:
        # The Service stops sending new connections before the node stops accepting them.
        preStop:
          exec: { command: [sleep, "3"] }
      resources: {{- toYaml .Values.resources | nindent 8 }}
      volumeMounts:
        - { name: data, mountPath: /data }
        - { name: run, mountPath: /run/pilgrimage }
        - { name: tmp, mountPath: /tmp }
        {{- if $hasCa }}
        - { name: ca, mountPath: /etc/pilgrimage/ca, readOnly: true }
        {{- end }}
        {{- range $kind, $_ := $secrets }}
        - { name: {{ $kind }}, mountPath: /etc/pilgrimage/{{ $kind }}, readOnly: true }
        {{- end }}
        {{- with .Values.extraVolumeMounts }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
  volumes:
    # In memory, so that the copy of the cluster key is not left on the host's disk.
    - { name: run, emptyDir: { medium: Memory, sizeLimit: 1Mi } }
    - { name: tmp, emptyDir: {} }
    {{- if $hasCa }}
    - name: ca
      {{- if $ca.existingSecret }}
      secret:
        secretName: {{ quote $ca.existingSecret }}
      {{- else }}
      configMap:
        name: {{ quote $ca.existingConfigMap }}
      {{- end }}
        items: [{ key: {{ $ca.key | default "ca.crt" | quote }}, path: ca.crt }]
    {{- end }}
    {{- range $kind, $existing := $secrets }}
    - name: {{ $kind }}
      secret: { secretName: {{ $existing | default (printf "%s-%s" $name $kind) | quote }}, defaultMode: 0440 }
    {{- end }}
    {{- with .Values.extraVolumes }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
{{- end }}

{{/* A script of files/, with the functions that it sources. Arguments: the root context, and its name. */}}
{{- define "pilgrimage.script" -}}
{{- $files := (index . 0).Files }}
{{- $files.Get (print "files/" (index . 1)) | replace "source ./api" ($files.Get "files/api") | trim }}
{{- end }}

{{/* Where a pod gets its rack from. Values that were reused from an older chart have no default for it. */}}
{{- define "pilgrimage.rackFrom" -}}
{{- $from := .Values.rackFrom | default "podLabel" }}
{{- if not (hasKey (.Values.settings | default dict) "rack") }}{{ $from }}
{{- else if eq $from "nodeLabel" }}{{ fail "settings.rack gives all pods one rack, so rackFrom cannot be nodeLabel" }}
{{- else }}none
{{- end }}
{{- end }}

{{/* The id of the pods' user and group, or nothing if the platform assigns them. */}}
{{- define "pilgrimage.userId" -}}
{{- $id := .Values.userId | default "auto" }}
{{- if not (kindIs "string" $id) }}{{ int64 $id }}
{{- else if eq $id "assigned" }}
{{- else if not (.Capabilities.APIVersions.Has "security.openshift.io/v1") }}10001
{{- else }}
{{- /* An existing release keeps its id, which owns the files on its volumes. */}}
{{- $live := lookup "apps/v1" "StatefulSet" .Release.Namespace (include "pilgrimage.name" .) }}
{{- with dig "spec" "template" "spec" "securityContext" "runAsUser" 0 $live }}{{ int64 . }}{{ end }}
{{- end }}
{{- end }}

{{/* The pod fields that the nodes and the roller share. */}}
{{- define "pilgrimage.podSpec" -}}
securityContext:
  runAsNonRoot: true
  {{- with include "pilgrimage.userId" . }}
  runAsUser: {{ . }}
  runAsGroup: {{ . }}
  fsGroup: {{ . }}
  {{- end }}
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: { type: RuntimeDefault }
{{- with .Values.imagePullSecrets }}
imagePullSecrets: {{- toYaml . | nindent 2 }}
{{- end }}
{{- with .Values.nodeSelector }}
nodeSelector: {{- toYaml . | nindent 2 }}
{{- end }}
{{- with .Values.tolerations }}
tolerations: {{- toYaml . | nindent 2 }}
{{- end }}
{{- end }}

{{/* The container fields that the nodes and the roller share. */}}
{{- define "pilgrimage.container" -}}
image: {{ required "image is required: build the repository's Dockerfile, push it, and pass --set image=NAME:TAG" .Values.image | quote }}
imagePullPolicy: {{ .Values.imagePullPolicy }}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: { drop: [ALL] }
{{- end }}

{{/* "true" if the roller restarts the pods. An installer that turned off the autoscaler's Role may be unable to create any. */}}
{{- define "pilgrimage.hasRoller" -}}
{{- $enabled := (.Values.roller | default dict).enabled }}
{{- if and (eq .Values.updateStrategy "RollingUpdate") (kindIs "bool" $enabled | ternary $enabled .Values.autoscaler.createRole) }}true{{ end }}
{{- end }}
