# Three nodes in three zones, with a certificate from cert-manager, a proxy, credentials for a bucket, and a nightly
# backup to a volume. It needs Kubernetes 1.35.
image: {repository: pier}
hostname: registry.example.org
existingSecret: pier
global:
  commonLabels: {team: platform}
zones: {enabled: true}
tls:
  issuerRef: {kind: ClusterIssuer, name: company-ca}
service: {type: LoadBalancer}
serviceAccount: {create: true}
priorityClassName: infrastructure
extraEnv:
  - {name: HTTPS_PROXY, value: "http://proxy.example.org:3128"}
envFrom:
  - secretRef: {name: pier-bucket}
backup:
  enabled: true
  existingSecret: pier-backup
  existingClaim: pier-backups
  args: [/backup/pier, --keep, "7d,4w,12m"]
