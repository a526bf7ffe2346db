image:
  # Required. Keep the image on the machines or in another registry: Pier can't serve it before it runs.
  repository: ""
  tag: "" # the chart's appVersion
  pullPolicy: IfNotPresent
  pullSecrets: []

# Required: the name that clients use.
hostname: ""
# Required: a Secret with the keys cluster.secret and admin-password.
existingSecret: ""

# The number of pods: 1, or at least 3. Run `pier cluster leave` in the last pod before you lower it; see
# "Remove a node" in docs/guides/kubernetes.md.
replicas: 3

# This becomes pier.yaml, so it takes all of Pier's settings. Behind a proxy, or if service.port isn't 5000, the chart
# derives public-url from hostname. Set public-url yourself if clients use another port, as with a NodePort.
settings:
  tls: auto
  admin-user: root
  log-format: json

# `helm upgrade` alone can't change these two values. See "Enlarge the volumes" in docs/guides/kubernetes.md.
storage:
  size: 100Gi
  className: ""

service:
  type: ClusterIP
  port: 5000
  annotations: {}

resources:
  requests: {cpu: 100m, memory: 128Mi}
serviceAccountName: "" # an existing account, for example one whose role may use the bucket
envFrom: [] # for example, a Secret with the credentials of the bucket
nodeSelector: {}
tolerations: []
affinity: {} # replaces the rule of one pod for each machine

# On OpenShift, set it to null.
userID: 65532

# Both need settings.tls "" and settings.trusted-proxies. The proxy must allow large and long uploads; see docs/guides/proxies.md.
ingress:
  enabled: false
  className: ""
  annotations: {} # ingress-nginx needs nginx.ingress.kubernetes.io/proxy-body-size: "0"
  tlsSecret: ""
httpRoute:
  enabled: false
  parentRefs: []

# Leaves the registry's port open to everyone, and closes the cluster port and the metrics port to other pods.
# The kubelet's probes need no rule, because Kubernetes always allows traffic from a pod's own machine.
networkPolicy:
  enabled: false
  metricsFrom: [] # such as [{namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: monitoring}}}]
  publicPorts: [] # further ports that are open to everyone, such as that of settings.mirror-listen

# Both need the Prometheus operator.
podMonitor:
  enabled: false
  labels: {}
prometheusRule:
  enabled: false
  labels: {}

# Each job needs a Secret. Its keys become variables, such as PIER_TOKEN. With tls auto, its key ca.crt has the cluster's CA.
backup:
  enabled: false
  schedule: "0 3 * * *"
  existingSecret: ""
  args: [] # of `pier backup`, such as [s3://bucket/pier, --encrypt-to, age1…, --keep, "7d,4w,12m"]
# This job's robot needs the report permission; see docs/guides/in-use.md.
inUse:
  enabled: false
  schedule: "*/15 * * * *"
  existingSecret: ""

# Runs `pier scan --follow` in a pod of its own; see docs/guides/scanning.md. The Secret is like that of a job, and its robot needs
# the scan permission.
scan:
  enabled: false
  image: "" # built from deploy/compose/Dockerfile.scan
  existingSecret: ""
  with: grype # or trivy
  every: 24h
  patterns: ["**"]
  args: [] # further flags, such as [--timeout, 1h]
  resources:
    requests: {cpu: 100m, memory: 1Gi, ephemeral-storage: 10Gi}
