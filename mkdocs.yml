# The manual as a searchable site. `make docs` builds it into .build/site.
site_name: Pier
site_description: A highly available container registry in a single binary
site_dir: .build/site

hooks:
  - .ci/mkdocs_hooks.py

theme:
  name: material
  logo: images/icon.svg
  favicon: images/icon.svg
  font: false # The site loads nothing from other hosts, so it also works without internet access.
  features:
    - navigation.tabs
    - navigation.sections
    - navigation.top
  palette:
    - media: "(prefers-color-scheme: light)"
      scheme: default
      primary: teal
      accent: teal
      toggle: {icon: material/weather-night, name: Switch to dark mode}
    - media: "(prefers-color-scheme: dark)"
      scheme: slate
      primary: teal
      accent: teal
      toggle: {icon: material/weather-sunny, name: Switch to light mode}

extra:
  generator: false

extra_css:
  - site.css

markdown_extensions:
  - admonition
  - pymdownx.highlight
  - pymdownx.superfences
  - toc:
      permalink: true
      toc_depth: 3

nav:
  - Home: README.md
  - Tutorials:
      - Your first cluster: tutorials/first-cluster.md
      - Three machines with TLS: tutorials/production.md
  - Guides:
      - Install:
          - Install Pier: guides/install.md
          - Run Pier in Docker: guides/docker.md
          - Kubernetes and k3s: guides/kubernetes.md
          - Connect clients: guides/clients.md
          - Reverse proxies: guides/proxies.md
      - Other registries:
          - Migrate from registry:2: guides/migrate-from-distribution.md
          - Migrate from Harbor: guides/migrate-from-harbor.md
          - Import images: guides/import.md
          - Pull-through cache: guides/pull-through-cache.md
          - Upstream registries: guides/upstream-registries.md
          - Replicate to another registry: guides/replication.md
          - Air-gapped sites: guides/air-gap.md
      - People and access:
          - Onboard a team: guides/teams.md
          - Access control: guides/access.md
          - Single sign-on: guides/single-sign-on.md
          - Keycloak, Entra ID and two-factor authentication: guides/keycloak-and-entra-id.md
          - Push from CI: guides/ci.md
          - Audit log: guides/audit-log.md
      - Images:
          - Manage images: guides/images.md
          - Helm charts and artifacts: guides/artifacts.md
          - Retention policies: guides/retention.md
          - Protect images in use: guides/in-use.md
          - Quotas and immutable tags: guides/quotas.md
      - Supply chain security:
          - Vulnerability scanning: guides/scanning.md
          - Require a scan before a release: guides/release-gate.md
          - Require signed images: guides/signatures.md
      - Automation:
          - Configuration as code: guides/configuration-as-code.md
          - Webhooks and events: guides/webhooks.md
          - Use the admin API: guides/admin-api.md
      - Operations:
          - Backup and restore: guides/backup.md
          - Monitoring: guides/monitoring.md
          - Manage nodes: guides/operations.md
          - Upgrade: upgrade.md
          - Configure zones: guides/zones.md
          - Store layers in S3: guides/bucket.md
          - Cache nodes: guides/cache-nodes.md
          - Less trusted sites: guides/less-trusted-site.md
  - Runbooks:
      - Troubleshooting: runbooks/troubleshooting.md
      - A node is down: runbooks/node-down.md
      - Replace a dead machine: runbooks/dead-machine.md
      - Lost quorum: runbooks/lost-quorum.md
      - Total loss: runbooks/total-loss.md
      - Full disk: runbooks/full-disk.md
      - Break-in: runbooks/break-in.md
      - Failing disk: runbooks/failing-disk.md
      - Damaged state: runbooks/damaged-state.md
      - Halted node: runbooks/halted-node.md
      - Missing replicas: runbooks/missing-replicas.md
      - Server errors: runbooks/server-errors.md
      - Expiring credentials: runbooks/expiry.md
      - Failed backups: runbooks/failed-backups.md
      - Problems with the bucket: runbooks/bucket.md
      - Failed scans: runbooks/failed-scans.md
      - Vulnerable images: runbooks/vulnerable-images.md
      - Failed webhooks: runbooks/failed-webhooks.md
      - Failed replication: runbooks/failed-replication.md
  - Concepts:
      - High availability and replication: concepts/replication.md
      - Garbage collection: concepts/garbage-collection.md
      - Slow and half-connected nodes: concepts/sick-nodes.md
      - Zones: concepts/zones.md
      - Security model: concepts/security.md
      - Storage: concepts/storage.md
      - Promises: concepts/promises.md
      - Scaling and sizing: concepts/scaling.md
      - Performance: concepts/speed.md
      - Comparison: concepts/comparison.md
      - Glossary: concepts/glossary.md
  - Reference:
      - Cheat sheet: reference/cheat-sheet.md
      - Commands: reference/commands.md
      - Command-line conventions: reference/conventions.md
      - Files: reference/files.md
      - Stability: reference/stability.md
      - Settings: reference/configuration.md
      - Helm chart: reference/helm-chart.md
      - Accounts and permissions: reference/permissions.md
      - YAML file for pier apply: reference/apply-file.md
      - Events and webhook payloads: reference/webhooks.md
      - Registry API: reference/registry-api.md
      - What clients retry: reference/retries.md
      - Policy rules: reference/policies.md
      - Scan reports and SBOMs: reference/scan-reports.md
      - Backup targets: reference/backups.md
      - Limits: reference/limits.md
      - Metrics: reference/metrics.md
      - Node status and special cases: reference/nodes.md
      - Mirroring rules: reference/mirroring.md
      - Import and export rules: reference/imports.md
      - Harbor's features in Pier: reference/harbor.md
      - registry:2 settings: reference/distribution-settings.md
      - Admin API: reference/api.md
      - What hasn't been tested: reference/testing.md
  - Project:
      - Changelog: project/changelog.md
      - Architecture: project/architecture.md
      - Why an acknowledged push survives: contributing/push-survives.md
      - Code map: contributing/code-map.md
      - Contributing: project/contributing.md
      - How to add a feature: contributing/features.md
      - Tests and benchmarks: contributing/tests.md
      - Compatibility and releases: contributing/releases.md
      - Report a vulnerability: project/security.md
