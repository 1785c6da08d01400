apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  {{- include "pilgrimage.metadata" (list . "") | nindent 2 }}
spec:
  # Any two nodes may hold two of a partition's three replicas, however large the cluster is.
  maxUnavailable: 1
  selector:
    matchLabels: {{- include "pilgrimage.selector" . | nindent 6 }}
