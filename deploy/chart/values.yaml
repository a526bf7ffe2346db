# These values apply to all objects or pods, and a parent chart can set them.
global:
  commonLabels: {}
  imagePullSecrets: []
  priorityClassName: ""

# Neither name can be changed after the installation.
nameOverride: "" # the label app.kubernetes.io/name
fullnameOverride: "" # the prefix of the objects' names, instead of the release's name

image:
  # Required. Keep the image on the machines or in another registry: Pier can't serve it before it runs.
  repository: ""
  tag: "" # the chart's appVersion
  digest: ""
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
  admin-user: admin
  log-format: json
  # maintenance: [pier-1] keeps a pod idle for a repair; see "Stopped containers" in docs/runbooks/troubleshooting.md.

# A certificate for hostname, which replaces the cluster's own CA. Set one of these values.
tls:
  existingSecret: "" # with the keys tls.crt and tls.key
  issuerRef: {} # for cert-manager, such as {kind: ClusterIssuer, name: company-ca}

# Spreads the pods across zones, and tells each node its zone. It needs Kubernetes 1.35.
zones:
  enabled: false

# `helm upgrade` alone can't change these two values. See "Enlarge the volumes" in docs/guides/kubernetes.md.
storage:
  size: 100Gi
  className: ""

service:
  type: ClusterIP
  port: 5000
  nodePort: 0 # chosen by Kubernetes
  # The default is Local for a LoadBalancer, and Cluster for a NodePort. With Local, Pier sees the clients' addresses,
  # but only the machines with a ready pod answer. With Cluster, clients share the limit on failed logins.
  externalTrafficPolicy: ""
  loadBalancerClass: ""
  loadBalancerIP: ""
  loadBalancerSourceRanges: []
  labels: {}
  annotations: {}

# This block applies to the nodes. The sections backup, inUse and scan take the same keys for their own pods.
resources:
  requests: {cpu: 100m, memory: 256Mi} # add the size of state.db; see docs/concepts/scaling.md
serviceAccount:
  create: false
  name: ""
  annotations: {} # for example, a cloud role that may use the bucket
  labels: {}
automountServiceAccountToken: false
extraEnv: [] # such as [{name: HTTPS_PROXY, value: "http://proxy.lan:3128"}]
extraVolumes: []
extraVolumeMounts: []
podAnnotations: {}
podLabels: {}
priorityClassName: ""
nodeSelector: {}
tolerations: []
affinity: {} # replaces the rule of one node for each machine
hostAliases: []
securityContext: {} # overrides single fields of the restricted defaults
containerSecurityContext: {}

# Only the nodes have these values.
envFrom: [] # for example, a Secret with the credentials of the bucket
extraArgs: []
topologySpreadConstraints: [] # replaces the constraint of zones.enabled; labelSelector defaults to the nodes
podDisruptionBudget:
  enabled: true

userID: 65532
openshift: false # lets OpenShift choose the user and the group, instead of userID

# Further manifests, which may use templates.
extraObjects: []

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
  args: [] # of `pier backup create`, such as [s3://bucket/pier, --encrypt-to, age1…, --keep, "7d,4w,12m"]
  existingClaim: "" # mounted at /backup, for a target such as /backup/pier
  activeDeadlineSeconds: 82800 # ends a stuck backup before the next one is due
  resources:
    requests: {cpu: 100m, memory: 256Mi}
# This job's robot needs the report permission; see docs/guides/in-use.md.
inUse:
  enabled: false
  schedule: "*/15 * * * *"
  existingSecret: ""
  activeDeadlineSeconds: 600
  serviceAccount: {create: true}
  automountServiceAccountToken: true
  resources:
    requests: {cpu: 50m, memory: 128Mi}

# Runs `pier scan run --follow` in a pod of its own; see docs/guides/scanning.md. The Secret is like that of a job, and its robot needs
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

# Each entry runs `pier export URL --follow` in a pod of its own; see docs/guides/replication.md. The Secret is like that of a job,
# and its robot needs the pull permission. Its key password has the password of the destination's user.
exports: {}
#  cloud:
#    url: https://cloud.example.org
#    patterns: ["prod/**:v*"]
#    user: ci
#    existingSecret: pier-export
#    args: [--as, acme]
