# Five nodes behind an Ingress, with alerts, a nightly backup, a scanner, an export, and reports of the images that run.
image: {repository: pier}
hostname: registry.example.org
existingSecret: pier
replicas: 5
settings: {tls: "", trusted-proxies: [10.42.0.0/16], replicas: 3}
ingress: {enabled: true, className: traefik, tlsSecret: registry-tls}
networkPolicy:
  enabled: true
  metricsFrom: [{namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: monitoring}}}]
podMonitor: {enabled: true}
prometheusRule: {enabled: true}
backup:
  enabled: true
  existingSecret: pier-backup
  args: [s3://bucket/pier, --encrypt-to, age1sc58afxzqw0pckkfw3ymhwwmvtptydvnhyh5w4l6hs4302lekpxskj2tx9, --keep, "7d,4w,12m"]
inUse: {enabled: true, existingSecret: pier-in-use}
scan: {enabled: true, image: pier-scan, existingSecret: pier-scan}
exports:
  cloud: {url: https://cloud.example.org, patterns: ["prod/**:v*"], user: ci, existingSecret: pier-export, args: [--as, acme]}
