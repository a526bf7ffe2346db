existingSecret: pier
# The clients use one machine's address, which must also answer while that machine has no ready pod.
service: {type: NodePort}
storage: {size: 1Gi}
resources:
  requests: {cpu: 10m}
backup: {existingSecret: backup, existingClaim: pier-backups, args: [/backup/pier]}
