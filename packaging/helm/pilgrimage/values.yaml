# The image built from the repository's Dockerfile, with its tag. Required: none is published.
image: ""
imagePullPolicy: IfNotPresent
imagePullSecrets: []

# Nodes that found the cluster, at least 3. `helm upgrade` keeps the current number of pods: after the
# installation the autoscaler changes it, or you do with `kubectl scale`.
initialReplicas: 3

# Further node settings under their names in the manual, such as `partitions: 12`. An unknown name is an error.
settings: {}

# How a pod learns its zone, topology.kubernetes.io/zone, which becomes its rack. `settings.rack` overrides podLabel.
#   podLabel   Kubernetes 1.35 and later copy it to the pod. Without the label, the pod has no rack.
#   nodeLabel  The pod reads it from its machine. For older versions; it creates a ClusterRole that can get Nodes.
#   none       Pods have no rack.
rackFrom: podLabel

# The id of the pods' user, group and fsGroup: a number, or `assigned` if the platform sets the user and fsGroup.
# `auto` is 10001, except on OpenShift: there it is `assigned`, unless the release already has an id.
userId: auto

# How long a node may take to shut down. 0: 50, or 290 with an object store. The pod gets ten seconds more.
shutdownTimeoutSeconds: 0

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

objectStore:
  # `s3://BUCKET/PREFIX`. Empty: records are only on the volumes. `settings.upload_interval` sets the loss window.
  url: ""
  region: ""
  # The URL of an S3-compatible server. Empty: AWS.
  endpoint: ""
  # Allows an `http://` endpoint.
  allowHttp: false
  # Keys `AWS_ACCESS_KEY_ID` and `AWS_SECRET_ACCESS_KEY`. Empty: the role of the service account or the machine.
  existingSecret: ""
  # Rebuilds the cluster from the bucket if the volumes are empty. An encrypted cluster needs its master key.
  restore: false
serviceAccount:
  # Of the nodes' service account, such as `eks.amazonaws.com/role-arn` for the object store.
  annotations: {}

# CA certificates (PEM) that nodes trust for the OIDC provider and push endpoints, besides the public ones.
# Name a ConfigMap or a Secret.
extraCa:
  existingConfigMap: ""
  existingSecret: ""
  key: ca.crt

# Further variables, volumes and mounts of the nodes, as in a pod. With these and
# `settings.oidc_client_secret_file: /etc/oidc/secret`, nodes read the key `secret` of the Secret `oidc`:
#   extraVolumes: [{ name: oidc, secret: { secretName: oidc } }]
#   extraVolumeMounts: [{ name: oidc, mountPath: /etc/oidc, readOnly: true }]
# `settings.tls_client_ca` names a mounted file in the same way.
extraEnv: []
extraVolumes: []
extraVolumeMounts: []

kafka:
  # The listener for Kafka clients, with the TLS and the users of the HTTP port.
  enabled: false
  port: 9092
  # HOST:PORT at which clients reach each pod, with $(POD_NAME) for its name. Empty: the pod's DNS name in the cluster.
  advertise: ""
  # The same for a second listener on externalPort, for clients outside the cluster. Empty: there is none.
  externalAdvertise: ""
  externalPort: 9094

networkPolicy:
  # Closes the peer port to all but the nodes.
  enabled: false
  # Sources that may reach the HTTP port, as in a NetworkPolicy's `from`. Empty: all.
  httpFrom: []
  # The same for the Kafka ports. Empty: as `httpFrom`.
  kafkaFrom: []

monitoring:
  podMonitor:
    # Has the Prometheus Operator scrape every node.
    enabled: false
    # Key `token`: an API key of a viewer. Required.
    existingSecret: ""
    # Whether a public CA has signed your own certificate. Otherwise its Secret needs the key `ca.crt`.
    publicCa: false
  rules:
    # The alert rules, as a PrometheusRule.
    enabled: false
    # The URL of your copy of src/docs, for each alert's `runbook_url`. Empty: that is a path in the repository.
    manualUrl: ""
  # The labels by which your Prometheus selects those two objects, such as `release: kube-prometheus-stack`.
  labels: {}
  # The `job` label of this cluster's metrics, which no other cluster may have. Empty: NAMESPACE/STATEFULSET.
  job: ""
  dashboard:
    # The dashboard, as a ConfigMap for Grafana's sidecar. One serves all releases.
    enabled: false
    # Empty: `grafana_dashboard: "1"`.
    labels: {}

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

# RollingUpdate restarts changed pods one at a time. With OnDelete, you delete them yourself.
updateStrategy: RollingUpdate
roller:
  # A small pod with a Role of its own that carries out RollingUpdate, and stops a node only while all others are ready.
  # False leaves the update to Kubernetes, which does not check that. Null: as `autoscaler.createRole`.
  enabled: null

# A node keeps to `settings.memory_limit`, else to `limits.memory`, else to 1GiB.
resources:
  requests:
    cpu: 500m
    memory: 512Mi
podAnnotations: {}
nodeSelector: {}
tolerations: []
# Empty: pods prefer different machines.
affinity: {}
# Empty: pods prefer to spread evenly over zones.
topologySpreadConstraints: []
