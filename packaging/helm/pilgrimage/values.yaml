# The image built from the repository's Dockerfile, with its tag. Required: none is published.
image: ""
imagePullPolicy: IfNotPresent
imagePullSecrets: []

# Nodes that found the cluster, at least 3. `helm upgrade` keeps the current number of pods: after the
# installation the autoscaler changes it, or you do with `kubectl scale`.
initialReplicas: 3

# Further node settings under their names in the manual, such as `partitions: 12`.
settings: {}

storage:
  size: 10Gi
  # Empty: the default storage class.
  className: ""

# Each secret is generated at the installation unless `existingSecret` names one of yours.
clusterKey:
  # Key `cluster.key`: 32 random bytes in base64.
  existingSecret: ""
adminPassword:
  # Key `password`: the first password of the user admin.
  existingSecret: ""
tls:
  # Turn this off only behind a proxy or a service mesh that encrypts. Credentials are still required.
  enabled: true
  # Keys `tls.crt` and `tls.key`. The certificate must name the client Service and every pod.
  existingSecret: ""
masterKey:
  # Encryption at rest.
  enabled: false
  # Key `master.key`, from `pilgrimage keys generate`.
  existingSecret: ""

autoscaler:
  # The Role and RoleBinding that let the nodes scale their StatefulSet.
  createRole: true

service:
  type: ClusterIP
  annotations: {}
ports:
  http: 8080
  peer: 9080
clusterDomain: cluster.local

# OnDelete lets you restart all pods together, which a new version of Pilgrimage needs.
updateStrategy: RollingUpdate

resources:
  requests:
    cpu: 500m
    memory: 512Mi
podAnnotations: {}
nodeSelector: {}
tolerations: []
# Empty: pods prefer different machines.
affinity: {}
