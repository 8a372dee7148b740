image:
  # Where you have pushed the image of the release.
  repository: registry.example.org/tenure
  # The default is the version of the chart. Put a number in quotes.
  tag: ""
imagePullSecrets: []

# 3 or 5 nodes, or any number of servers over a database.
replicas: 3

# The volume of each node. Kubernetes allows no change after the installation.
storage:
  size: 10Gi
  className: ""

database:
  # A secret with the `url` of a database. With it, the pods are servers over that database, and have no volumes.
  existingSecret: ""

# A secret with `api-key` and, for nodes, `peer-secret`. Without it, `helm install` creates one; `helm template` does not.
existingSecret: ""

tls:
  # A secret with `tls.crt` and `tls.key`. Without it, `helm install` creates a self-signed certificate for ten years.
  existingSecret: ""
  # For `kubectl exec` and Prometheus: the entry of that secret with the issuer's certificate, such as `ca.crt`.
  caKey: tls.crt
  # For the same clients: a name in the certificate. The default is the name of the service.
  serverName: ""

# RollingUpdate replaces one node after the other, and needs the right to create admission policies.
# OnDelete needs rights only in the namespace, and leaves it to you to replace the pods.
updateStrategy: RollingUpdate

# The format version to write; 0 leaves it to the server. See the manual's page on upgrading.
formatVersion: 0

# The text of tenure.toml. The chart sets addresses, certificate, storage and peers itself.
config: ""

# Listen on IPv6 as well as IPv4. The kernel of each machine must have IPv6.
ipv6: false

service:
  # ClusterIP (the default), NodePort or LoadBalancer. The certificate must have the name that clients use.
  type: ""
  annotations: {}

# Labels for the pods and all objects of the chart. They are part of no selector.
commonLabels: {}

redis:
  # Serve Redis lock libraries at port 7479, with TLS.
  enabled: false
  # The name of a master, such as `tenure`. With it, each pod also answers as a Sentinel, for clients inside Kubernetes.
  sentinel: ""

networkPolicy:
  # Let only nodes reach the peer port.
  enabled: true

# These two need the Prometheus Operator, and the labels by which your Prometheus selects them.
serviceMonitor:
  enabled: false
  labels: {}
  # A secret whose `api-key` has the role `read`. The default is the name of the service with `-metrics`.
  existingSecret: ""
alerts:
  enabled: false
  labels: {}

# Pods are spread over the values of these node labels. Add topology.kubernetes.io/zone if you have zones.
spread:
  topologyKeys: [kubernetes.io/hostname]
  whenUnsatisfiable: ScheduleAnyway

# An anti-affinity keeps nodes from starting while servers over a database run, and the reverse.
# Skip it if your cluster allows no anti-affinity by kubernetes.io/os.
skipStorageAntiAffinity: false

# These go into each pod as they are.
resources:
  requests: { cpu: 250m, memory: 256Mi }
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  seccompProfile: { type: RuntimeDefault }
podAnnotations: {}
podLabels: {}
nodeSelector: {}
affinity: {}
tolerations: []
priorityClassName: ""
serviceAccountName: ""
extraEnv: []
extraVolumes: []
extraVolumeMounts: []
