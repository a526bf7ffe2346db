replicas: 1
settings: {maintenance: [pier-0]}
extraVolumes: [{name: backup, persistentVolumeClaim: {claimName: pier-backups}}]
extraVolumeMounts: [{name: backup, mountPath: /backup}]
