package config

// Sections returns all settings, the most common ones first. Each points to its field of c.
func (c *Config) Sections() []Section {
	a := &c.Access
	return []Section{
		{"Common", []Setting{
			{"name", &c.Name, "name of this node"},
			{"data-dir", &c.DataDir, "directory for all data of this node"},
			{"listen", &c.Listen, "address for clients"},
			{"tls", &a.TLS, "HTTPS with the cluster's own CA (auto) or certificates from an ACME server (acme)"},
			{"hostnames", &a.Hostnames, "host names and addresses of the registry; its certificate covers them"},
		}, "With `--tls auto`, clients must trust the cluster's CA (`pier ca install`). With `--tls acme`, the\n" +
			"ACME server must reach the nodes by each of the hostnames, on port 443 or on that of http-listen."},
		c.clusterSection(),
		{"Storage", []Setting{
			{"blob-dir", &c.BlobDir, "directory for blobs on another disk; by default they are in data-dir"},
			{"replicas", optionalInt{&c.Replicas, &c.replicasGiven},
				"initial number of nodes that store each blob; 0 means all"},
			{"write-quorum", optionalInt{&c.WriteQuorum, &c.writeQuorumGiven},
				"initial number of replicas that a push waits for; 0 means a majority"},
			{"replication-rate", &c.ReplicationRate, "bytes per second to copy from other nodes; 0 means no limit"},
			{"repair-delay", &c.RepairDelay, "time a node may be down before others copy its blobs"},
			{"disk-reserve", &c.DiskReserve, "disk space to keep free, such as 5% or 10GiB; pushes fail below it"},
			{"upload-ttl", &c.UploadTTL, "time after which an idle upload is deleted"},
			{"blob-source", &c.BlobSource, "backup that supplies blobs if no node has them: a directory or s3://BUCKET/PATH"},
			{"blob-source-identity", &c.BlobSourceKey, "file with the age identity for an encrypted blob-source"},
		}, "The setting repair-delay has no effect while every node stores all blobs. If blob-dir is on another\n" +
			"disk, disk-reserve applies to that disk, and the disk of data-dir keeps 5% free."},
		c.zoneSection(),
		{"HTTPS", []Setting{
			{"tls-cert", &a.TLSCert, "certificate file (PEM) instead of --tls; reloaded when it changes"},
			{"tls-key", &a.TLSKey, "key file (PEM) for tls-cert"},
			{"http-listen", &a.HTTPListen, "address that redirects HTTP to HTTPS and answers ACME servers"},
			{"acme-directory", &a.ACMEDirectory, "URL of the ACME server; --tls acme accepts its terms of service"},
			{"acme-email", &a.ACMEEmail, "contact address for the ACME server"},
			{"acme-ca-file", &a.ACMECAFile, "CA certificates (PEM) to trust for the ACME server"},
			{"public-url", &a.PublicURL, "URL of the registry for clients, without a path, if a proxy changes it"},
			{"trusted-proxies", &a.TrustedProxies, "networks of trusted proxies, such as 10.0.0.0/8"},
		}, "The X-Forwarded headers of trusted proxies count. Without them, all clients of a proxy share the limits\n" +
			"for one address, and can log in only if the proxy runs on the node's machine. A push gets its last answer\n" +
			"when its layers have been copied, perhaps after minutes, so let proxies wait: nginx gives up after 60 s\n" +
			"without a longer `proxy_read_timeout`."},
		{"Access", []Setting{
			{"open", &a.Open, "let clients on other machines push and pull without a login until there is a user"},
			{"admin-user", &a.AdminUser, "administrator to create if the registry never had a user"},
			{"admin-password-file", &a.AdminPasswordFile, "file with the password of admin-user"},
			{"tls-client-ca", &a.TLSClientCA, "CA certificates (PEM) for client certificates"},
			{"insecure-http", &a.InsecureHTTP, "allow logins from other machines without TLS, which exposes passwords"},
			{"token-ttl", &a.TokenTTL, "lifetime of access tokens; raise it if long pulls fail with 401"},
			{"cors-origins", &a.CORSOrigins, "origins of web pages that may use /v2, such as https://ui.lan, or *"},
			{"metrics-listen", &c.MetricsListen, "address that serves only /metrics and the probes, without TLS and logins"},
			{"metrics-public", &a.MetricsPublic, "serve /metrics without a login"},
			{"ui", &c.UI, "serve the web UI"},
			{"control-socket", &c.ControlSocket, "accept commands from users who can access the data directory"},
		}, "A registry that never had a user is closed if it listens beyond loopback, or has public-url or\n" +
			"trusted-proxies. Each node with the setting open serves it to everyone.\n\n" +
			"The common name of a client certificate is the user or robot, so the CAs must issue a name only to its\n" +
			"owner. Without the control socket, set admin-user to create the first user."},
		{"Mirror", []Setting{
			{"mirror-listen", &c.MirrorListen, "address of a mirror of Docker Hub, for Docker before 24.0.8"},
		}, "Other clients need no port of their own; see [Pull-through cache](mirror.md). The port has the same HTTPS and\n" +
			"access control as listen, and serves only pulls."},
		{"Limits", []Setting{
			{"max-in-flight", &c.MaxInFlight, "requests served at once, without transfers of layers; 0 means up to 1024"},
		}, "The limits for clients derive from the memory and the open files that the process may have.\n" +
			"[Security](security.md#overload) lists them."},
		{"Logs", []Setting{
			{"log-level", &c.LogLevel, "debug, info, warn or error"},
			{"log-format", &c.LogFormat, "text or json"},
			{"access-log", &c.AccessLog, "log every request"},
			{"audit-pulls", &c.AuditPulls, "record pulls in the audit log, not only changes and refused requests"},
		}, ""},
	}
}

func (c *Config) clusterSection() Section {
	return Section{"Cluster", []Setting{
		{"join", &c.Join, "cluster addresses of other nodes, such as a:7000,b:7000; a name may have several"},
		{"bootstrap-expect", &c.BootstrapExpect,
			"number of nodes that form a new cluster at the first start, including this one"},
		{"cluster-listen", &c.ClusterListen, "address for other nodes (TCP and UDP)"},
		{"cluster-advertise", &c.ClusterAdvertise, "address at which other nodes reach this one"},
		{"cluster-secret-file", &c.ClusterSecretFile, "file with the secret that all nodes share"},
		{"initial-secret-file", &c.InitialSecretFile, "file with a secret to copy to the data directory if that has none"},
		{"max-voters", &c.MaxVoters, "maximum number of nodes that vote; non-voters also serve clients"},
		{"raft-timeout", &c.RaftTimeout, "time without a heartbeat after which a new leader is elected"},
	}, "Without cluster-advertise, other nodes use cluster-listen. Without cluster-secret-file, the secret is\n" +
		"in cluster.secret in the data directory. `pier cluster secret rotate` replaces the file.\n\n" +
		"Use initial-secret-file for a read-only file, such as a Secret of Kubernetes. After a rotation, put the\n" +
		"new secret into that file too, since new nodes start with it."}
}

func (c *Config) zoneSection() Section {
	return Section{"Zones", []Setting{
		{"zone", &c.Zone, "rack, room or site of this node; copies and votes are spread over zones"},
		{"capacity", &c.Capacity, "weight of this node when blobs are placed, such as 2TiB; 0 makes a cache"},
		{"voter", &c.Voter, "let this node vote and lead; use --voter=false at a distant site"},
	}, "A node without a zone is a zone of its own. The capacity is not a limit; auto is the size of the disk\n" +
		"for blobs, less disk-reserve. A cache keeps only the blobs that its clients use."}
}

// Settings returns all settings.
func (c *Config) Settings() []Setting {
	var out []Setting
	for _, s := range c.Sections() {
		out = append(out, s.Settings...)
	}
	return out
}

// Shared returns the values of the settings that must be the same on all nodes, by name. Each node uses its own values,
// and the leader's decide for the cluster.
func (c *Config) Shared() map[string]string {
	out := make(map[string]string)
	for _, s := range c.Settings() {
		switch s.Name {
		case "replicas", "write-quorum", "max-voters", "repair-delay":
			out[s.Name] = s.String()
		}
	}
	return out
}
