# An example for `pier serve --config pier.yaml`. docs/reference/configuration.md describes all settings.
#
# You don't have to edit this file. `pier init --hostnames registry.lan` replaces it with the settings for a first node with
# TLS, and `pier init --invite TOKEN` with those for a further node. Once you add a setting here, `pier init` leaves it alone.

# With the systemd unit, another directory must be in its ReadWritePaths.
data-dir: /var/lib/pier

# Clients on other machines reach the registry only with an address of this machine's network, or 0.0.0.0 for all.
# With `tls: auto`, clients must trust the cluster's CA: run `pier setup registry.lan:5000` on them. Such a registry
# is closed until it has a user (`pier user add`). With `open: true`, every client can push and delete until then.
#listen: 0.0.0.0:5000
#open: false
#tls: auto
#hostnames: [registry.lan]

# A cluster without `pier init`. These lines are the same on each machine, except cluster-advertise. Before the first start,
# all need the same secret in /var/lib/pier/cluster.secret, which the user pier must own. `openssl rand -base64 32` makes one.
#cluster-listen: 0.0.0.0:7000
#cluster-advertise: node1.example.net:7000
#join: [node1.example.net:7000, node2.example.net:7000, node3.example.net:7000]
#bootstrap-expect: 3

# Prometheus reads /metrics here without a login.
#metrics-listen: 0.0.0.0:9500

#disk-reserve: 5%
#log-format: json
