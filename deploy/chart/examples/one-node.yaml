# One node on OpenShift, behind a Gateway. It can't grow into a cluster by `replicas`; use a backup for that.
image: {repository: pier}
hostname: registry.example.org
existingSecret: pier
replicas: 1
userID: null
settings: {tls: "", trusted-proxies: [10.128.0.0/14]}
httpRoute: {enabled: true, parentRefs: [{name: public}]}
