{{- $name := include "pilgrimage.name" . }}
{{- $pod := include "pilgrimage.pod" . }}
{{- include "pilgrimage.checkExtras" (list . $pod) }}
{{- $live := lookup "apps/v1" "StatefulSet" .Release.Namespace $name -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  {{- include "pilgrimage.metadata" (list . "") | nindent 2 }}
  annotations:
    # A roller acts only on the pod template that it was rendered with.
    checksum/pod: {{ sha256sum $pod | quote }}
spec:
  # An upgrade keeps the current number: a lower one would stop nodes that were not drained.
  replicas: {{ dig "spec" "replicas" (int .Values.initialReplicas) $live }}
  serviceName: {{ $name }}-nodes
  # A node is not ready without a quorum, so pods must not wait for one another.
  podManagementPolicy: Parallel
  # How long every node must have been ready before the roller stops the next one.
  minReadySeconds: 15
  updateStrategy:
    # With Parallel, Kubernetes' own rolling update stops a pod while one with a lower ordinal is unready.
    type: {{ include "pilgrimage.hasRoller" . | empty | ternary .Values.updateStrategy "OnDelete" }}
  selector:
    matchLabels: {{- include "pilgrimage.selector" . | nindent 6 }}
  template: {{- $pod | nindent 4 }}
  # Claims are retained when pods go: deleting them would turn a mistaken `kubectl scale` into data loss.
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.storage.className }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests:
            storage: {{ .Values.storage.size | quote }}
