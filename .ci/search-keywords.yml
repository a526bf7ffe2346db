# The words that readers search for when they need a page of the manual, apart from those in its title. See
# on_post_build in mkdocs_hooks.py. Give each word only to the pages that explain it, and use the singular. A query's last
# word also matches as a prefix, so avoid words that begin with a common one, such as throughput.
concepts/comparison: compare alternative versus vs zot
concepts/garbage-collection: gc reclaim freed unreferenced untagged blob downtime read only
concepts/promises: guarantee durability data loss
concepts/replication: ha raft fault tolerance failure many node split brain network partition
concepts/scaling: hardware system requirement cpu memory ram capacity planning size
concepts/security: encryption rest hardening threat
concepts/speed: benchmark latency fast
concepts/storage: nfs filesystem layout scrub integrity
guides/access: rbac role create account service token reset forgot admin password anonymous public authentication group htpasswd read only
guides/admin-api: rest token curl script openapi
guides/air-gap: airgap airgapped gap offline disconnected export bundle transfer
guides/artifacts: oras push large layers upload timeout big maximum size model
guides/audit-log: who deleted changed trail siem compliance
guides/backup: schedule nightly snapshot
guides/bucket: bucket object storage backend configure configuration minio ceph aws iam
guides/cache-nodes: edge branch office
guides/ci: pipeline github action gitlab jenkins robot account token credential
guides/clients: client podman login pull secret trust ca self signed virtual ip vip keepalived failover dns load balancer health check joxit runner
guides/configuration-as-code: gitops declarative terraform apply yaml
guides/images: delete deleted tag undo undelete recover restore accidentally trash history rename repository list search purge web ui promote promotion
guides/in-use: running deployed
guides/install: installation systemd binary package deb rpm docker compose tls https ssl certificate own custom acme let's lets encrypt letsencrypt firewall port single
guides/docker: container run single volume registry:2 image
guides/keycloak-and-entra-id: azure ad oidc sso mfa 2fa totp
guides/kubernetes: helm chart install installation deploy k8s k3s openshift argo argocd ingress cert manager pvc volume
guides/migrate-from-distribution: migration distribution docker
guides/migrate-from-harbor: migration
guides/monitoring: monitor prometheus grafana dashboard metric alerting health check probe synthetic canary endpoint log logging level
guides/operations: add remove node join scale decommission drain maintenance reboot restart rotate secret replica factor change address hostname domain rename
guides/proxies: nginx traefik haproxy caddy load balancer termination 413
guides/pull-through-cache: docker hub dockerhub mirror proxy containerd configure
guides/quotas: storage limit per team project namespace immutability prevent overwrite overwriting
guides/release-gate: block prevent vulnerable critical cve severity gate allowlist ignore
guides/replication: replication second site datacenter region geo standby disaster sync leave leaving away vendor push export ecr customer
guides/retention: policy delete old tag automatically cleanup clean prune expire keep last lifecycle
guides/scanning: scan scanner trivy grype cve vulnerabilities sbom vex false positive
guides/signatures: cosign sigstore signature signing verify verification unsigned enforce rsa
guides/single-sign-on: sso oidc active directory login group mapping authentication
guides/teams: namespace project owner tenant tenancy permission
guides/upstream-registries: ecr gcr ghcr quay outbound corporate http https_proxy proxy
guides/webhooks: notification notify slack push trigger
guides/zones: rack availability az
reference/configuration: config configuration file option environment variable flag
reference/conventions: shell completion autocomplete bash zsh fish
reference/files: bom byte order mark utf-16 crlf windows encoding pem der p7b
reference/limits: rate limiting throttling 429
reference/retries: retry backoff resume buildx 502 503
reference/stability: compatibility semver versioning deprecation breaking change
runbooks/break-in: compromised leaked stolen
runbooks/damaged-state: corrupt corrupted database
runbooks/halted-node: panic bug crash stack trace
runbooks/dead-machine: failed broken node server
runbooks/expiry: expired expiring renewal rotate
runbooks/full-disk: free freed space left reclaim 507
runbooks/lost-quorum: two node majority leader loss recovery
runbooks/total-loss: disaster recovery
runbooks/troubleshooting: error debug x509 unknown authority insecure unauthorized denied
tutorials/first-cluster: quickstart quick start getting started try local
tutorials/production: setup three node firewall port network bare metal vm
upgrade: rolling update version zero downtime downgrade rollback
