{{- if include "pilgrimage.hasRoller" . }}
{{- $name := include "pilgrimage.name" . }}
{{- /* A cluster has at most 256 nodes, and a Role cannot match names by a pattern. */}}
{{- $pods := list }}
{{- range until 256 }}
{{- $pods = append $pods (printf "%s-%d" $name .) }}
{{- end -}}
apiVersion: v1
kind: ServiceAccount
metadata:
  {{- include "pilgrimage.metadata" (list . "-roller") | nindent 2 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  {{- include "pilgrimage.metadata" (list . "-roller") | nindent 2 }}
rules:
  - apiGroups: [apps]
    resources: [statefulsets]
    resourceNames: [{{ $name }}]
    verbs: [get]
  - apiGroups: [""]
    resources: [pods]
    resourceNames: {{ toJson $pods }}
    verbs: [get]
  - apiGroups: [""]
    resources: [pods/eviction]
    resourceNames: {{ toJson $pods }}
    verbs: [create]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  {{- include "pilgrimage.metadata" (list . "-roller") | nindent 2 }}
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }}-roller }
subjects:
  - { kind: ServiceAccount, name: {{ $name }}-roller, namespace: {{ .Release.Namespace | quote }} }
---
apiVersion: apps/v1
kind: Deployment
metadata:
  {{- include "pilgrimage.metadata" (list . "-roller") | nindent 2 }}
spec:
  replicas: 1
  strategy: { type: Recreate }
  # No deadline: a roll waits for as long as a node is unready.
  progressDeadlineSeconds: 2147483647
  selector:
    # Not the nodes' labels, or their Services and disruption budget would count this pod.
    matchLabels: {{- include "pilgrimage.rollerSelector" . | nindent 6 }}
  template:
    metadata:
      labels: {{- include "pilgrimage.rollerSelector" . | nindent 8 }}
    spec:
      serviceAccountName: {{ $name }}-roller
      enableServiceLinks: false
      {{- include "pilgrimage.podSpec" . | nindent 6 }}
      {{- with (.Values.affinity | default dict).nodeAffinity }}
      affinity:
        nodeAffinity: {{- toYaml . | nindent 10 }}
      {{- end }}
      containers:
        - name: roller
          {{- include "pilgrimage.container" . | nindent 10 }}
          command:
            - bash
            - -c
            - |
              {{- include "pilgrimage.script" (list . "roll") | nindent 14 }}
          env:
            - { name: STATEFULSET, value: {{ quote $name }} }
            - { name: CHECKSUM, value: {{ include "pilgrimage.pod" . | sha256sum | quote }} }
            - { name: SERVICE_ACCOUNT, value: /var/run/secrets/kubernetes.io/serviceaccount }
            - { name: DONE_FILE, value: /tmp/done }
          # Ready once the roll is complete, which is what `helm upgrade --wait` waits for.
          readinessProbe:
            exec: { command: [test, -e, /tmp/done] }
            periodSeconds: 5
            timeoutSeconds: 5
          resources:
            requests: { cpu: 10m, memory: 32Mi }
            limits: { cpu: 200m, memory: 64Mi }
          volumeMounts:
            - { name: tmp, mountPath: /tmp }
      volumes:
        - { name: tmp, emptyDir: { medium: Memory, sizeLimit: 1Mi } }
{{- end }}
