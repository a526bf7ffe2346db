package config

import "slices"

// Sections defines all settings, grouped by topic and with the most common ones first. Each Setting points to its field
// in c, so calling Set modifies c.
func (c *Config) Sections() []Section {
	return []Section{
		c.commonSection(),
		c.clusterSection(),
		c.storageSection(),
		c.zoneSection(),
		c.httpsSection(),
		c.accessSection(),
		c.mirrorSection(),
		c.limitsSection(),
		c.logsSection(),
	}
}

func (c *Config) commonSection() Section {
	return Section{
		Title: "Common",
		Settings: []Setting{
			{"name", &c.Name, "name of this node"},
			{"data-dir", &c.DataDir, "directory in which this node stores its data"},
			{"listen", &c.Listen, "address to listen on for clients"},
			{"tls", &c.Access.TLS, "serve HTTPS, using the cluster's own CA (auto) or an ACME server (acme)"},
			{"hostnames", &c.Access.Hostnames, "host names and IP addresses that the registry's certificate covers"},
			{"virtual-ip", &c.VirtualIP, "IP address that moves to a working node; pier init sets up keepalived for it"},
		},
		Note: "With `--tls auto`, clients must trust the cluster's CA (`pier setup`). With `--tls acme`, the\n" +
			"ACME server must be able to reach the nodes under each host name, on port 443 or on the\n" +
			"`--http-listen` port.\n\n" +
			"`pier serve` doesn't hold the [virtual IP address](../guides/clients.md#a-virtual-ip-address) itself. It\n" +
			"adds the address to the certificate of `--tls auto`, and passes it on to the nodes that it invites.",
	}
}

func (c *Config) clusterSection() Section {
	return Section{
		Title: "Cluster",
		Settings: []Setting{
			{"join", &c.Join, "other nodes to join, such as a:7000,b:7000; a DNS name may list several nodes"},
			{"bootstrap-expect", &c.BootstrapExpect,
				"number of nodes, including this one, to wait for before forming a new cluster"},
			{"maintenance", &c.Maintenance,
				"names of nodes that stay idle when they start, so that you can repair their data inside a pod"},
			{"require-init", &c.RequireInit,
				"refuse to create a new registry if the data directory is empty; pier init sets this"},
			{"cluster-listen", &c.ClusterListen, "address to listen on for other nodes (TCP and UDP)"},
			{"cluster-advertise", &c.ClusterAdvertise, "address at which other nodes reach this one"},
			{"cluster-secret-file", &c.ClusterSecretFile, "file with the secret that all nodes share"},
			{"initial-secret-file", &c.InitialSecretFile,
				"file to copy the cluster secret from until the node has joined a cluster"},
			{"max-voters", &c.MaxVoters, "maximum number of voting nodes; the other nodes still serve clients"},
			{"raft-timeout", &c.RaftTimeout, "time without a heartbeat after which a new leader is elected"},
			{"serve-stale", &c.ServeStale,
				"serve pulls without a quorum, although tags may be outdated and permissions revoked"},
		},
		Note: "If `--cluster-advertise` isn't set, other nodes connect to the `--cluster-listen` address. If\n" +
			"`--cluster-secret-file` isn't set, the secret is stored in `cluster.secret` in the data directory.\n" +
			"`pier cluster secret rotate` rewrites the secret file.\n\n" +
			"Use `--initial-secret-file` if the file is read-only, as a Kubernetes Secret is. After a rotation, put\n" +
			"the new secret into that file too, because new nodes start with it.",
	}
}

func (c *Config) storageSection() Section {
	return Section{
		Title: "Storage",
		Settings: []Setting{
			{"blob-dir", &c.BlobDir, "directory for storing blobs on another disk, instead of in the data directory"},
			{"replicas", optionalInt{&c.Replicas, &c.replicasGiven},
				"initial number of nodes that store each blob; 0 means all"},
			{"write-quorum", optionalInt{&c.WriteQuorum, &c.writeQuorumGiven},
				"initial number of replicas that a push waits for; 0 means a majority"},
			{"replication-rate", &c.ReplicationRate,
				"maximum bytes per second to replicate from other nodes; 0 means no limit"},
			{"repair-delay", &c.RepairDelay, "how long a node may be down before its blobs are replicated elsewhere"},
			{"disk-reserve", &c.DiskReserve, "free disk space below which pushes are refused, such as 5% or 10GiB"},
			{"upload-ttl", &c.UploadTTL, "time after which an idle upload is deleted"},
			{"blob-source", &c.BlobSource,
				"backup to fetch blobs from if no node has them: a directory or s3://BUCKET/PATH"},
			{"blob-source-identity", &c.BlobSourceKey, "file with the age private key that decrypts --blob-source"},
		},
		Note: "`--repair-delay` has no effect while every node stores all blobs. If `--blob-dir` is on another disk,\n" +
			"`--disk-reserve` applies to that disk, and Pier keeps 5% of the data directory's disk free.",
	}
}

func (c *Config) zoneSection() Section {
	return Section{
		Title: "Zones",
		Settings: []Setting{
			{"zone", &c.Zone, "rack, room or site of this node; replicas and voters are spread across zones"},
			{"capacity", &c.Capacity, "weight of this node in blob placement, such as 2TiB; 0 makes it a cache node"},
			{"voter", &c.Voter, "let this node vote and become the leader; use --voter=false at a distant site"},
		},
		Note: "A node without a zone counts as a zone of its own. The capacity is a weight, not a limit. `auto` means\n" +
			"the size of the blob disk minus `--disk-reserve`. A cache node keeps only the blobs that its clients use.",
	}
}

func (c *Config) httpsSection() Section {
	a := &c.Access

	return Section{
		Title: "HTTPS",
		Settings: []Setting{
			{"tls-cert", &a.TLSCert, "certificate file (PEM) to use instead of --tls; reloaded when it changes"},
			{"tls-key", &a.TLSKey, "private key file (PEM) for --tls-cert"},
			{"http-listen", &a.HTTPListen, "address that redirects HTTP to HTTPS and answers ACME challenges"},
			{"acme-directory", &a.ACMEDirectory, "URL of the ACME server; --tls acme accepts its terms of service"},
			{"acme-email", &a.ACMEEmail, "contact email address for the ACME account"},
			{"acme-ca-file", &a.ACMECAFile, "CA certificates (PEM) for verifying the ACME server"},
			{"public-url", &a.PublicURL, "URL, without a path, at which clients reach the registry through a proxy"},
			{"trusted-proxies", &a.TrustedProxies, "networks of trusted reverse proxies, such as 10.0.0.0/8"},
		},
		Note: "Pier honors the `X-Forwarded` headers of trusted proxies. If a proxy isn't trusted, all its clients\n" +
			"share the limits for one address, and can log in only if the proxy runs on the node's machine.\n\n" +
			"The last request of a push returns only after the layers have been replicated, which can take minutes.\n" +
			"Give your proxy a long timeout: nginx gives up after 60 seconds unless you raise `proxy_read_timeout`.",
	}
}

func (c *Config) accessSection() Section {
	a := &c.Access

	return Section{
		Title: "Access",
		Settings: []Setting{
			{"open", &a.Open, "let other machines push and pull anonymously until the first user is added"},
			{"admin-user", &a.AdminUser, "administrator to create if the registry has never had a user"},
			{"admin-password-file", &a.AdminPasswordFile, "file with the password for --admin-user"},
			{"tls-client-ca", &a.TLSClientCA, "CA certificates (PEM) for verifying client certificates"},
			{"insecure-http", &a.InsecureHTTP, "allow logins from other machines without TLS, which exposes passwords"},
			{"token-ttl", &a.TokenTTL, "lifetime of access tokens; raise it if long pulls fail with 401"},
			{"cors-origins", &a.CORSOrigins, "web origins that may call the /v2 API, such as https://ui.lan, or *"},
			{"metrics-listen", &c.MetricsListen,
				"address that serves only /metrics and health probes, without TLS or authentication"},
			{"metrics-public", &a.MetricsPublic, "serve /metrics without authentication"},
			{"ui", &c.UI, "serve the web UI"},
			{"control-socket", &c.ControlSocket, "accept commands from local users who can access the data directory"},
		},
		Note: "A registry that has never had a user still requires authentication if it listens on more than the\n" +
			"loopback interface, or if `--public-url` or `--trusted-proxies` is set. Otherwise, it serves only\n" +
			"direct requests to `localhost` or a loopback address. Any node that runs with\n" +
			"`--open` lets everyone use such a registry.\n\n" +
			"The common name of a client certificate identifies the user or robot, so the CAs must issue each name\n" +
			"only to its owner. If you disable the control socket, set `--admin-user` to create the first user.",
	}
}

func (c *Config) mirrorSection() Section {
	return Section{
		Title: "Mirror",
		Settings: []Setting{
			{"mirror-listen", &c.MirrorListen,
				"address that serves the pull-through cache of Docker Hub to Docker before 24.0.8"},
			{"credential-helper", &c.CredentialHelpers,
				"Docker credential helpers for upstreams, each as HOST=PROGRAM"},
		},
		Note: "Other clients don't need a separate port; see [Pull-through cache](../guides/pull-through-cache.md).\n" +
			"This port serves only pulls, with the same HTTPS and access control as `--listen`.\n\n" +
			"Give all nodes the same [credential helpers](../guides/upstream-registries.md#credential-helpers).",
	}
}

func (c *Config) limitsSection() Section {
	return Section{
		Title: "Limits",
		Settings: []Setting{
			{"max-in-flight", &c.MaxInFlight,
				"maximum concurrent requests, excluding layer transfers; 0 is automatic (up to 1024)"},
			{"shutdown-delay", &c.ShutdownDelay, "how long a stopping node fails its readiness probes, but still serves"},
			{"shutdown-timeout", &c.ShutdownTimeout, "how long a stopping node waits for the transfers in progress"},
		},
		Note: "Pier derives its limits for clients from the memory and the number of open files that the process may\n" +
			"use. [Overload](limits.md#overload) lists these limits.",
	}
}

func (c *Config) logsSection() Section {
	return Section{
		Title: "Logs",
		Settings: []Setting{
			{"log-level", &c.LogLevel, "minimum level of log messages: debug, info, warn or error"},
			{"log-format", &c.LogFormat, "format of log messages: text or json"},
			{"access-log", &c.AccessLog, "log every request"},
			{"audit-pulls", &c.AuditPulls, "record pulls in the audit log, not only changes and refused requests"},
		},
	}
}

// Settings returns the settings of all Sections as one list.
func (c *Config) Settings() []Setting {
	var settings []Setting
	for _, section := range c.Sections() {
		settings = append(settings, section.Settings...)
	}

	return settings
}

// Shared returns the values of the settings that should be the same on all nodes, keyed by name. `pier doctor` compares
// these values across nodes. If they differ, the cluster's behavior depends on which node is the leader.
func (c *Config) Shared() map[string]string {
	return c.valuesOf("replicas", "write-quorum", "max-voters", "repair-delay")
}

// valuesOf returns the values of the named settings, keyed by name.
func (c *Config) valuesOf(names ...string) map[string]string {
	values := make(map[string]string)
	for _, setting := range c.Settings() {
		if slices.Contains(names, setting.Name) {
			values[setting.Name] = setting.String()
		}
	}

	return values
}
