package config

// trustSettings names the settings that decide whom a node trusts and who can reach it. None of their values is a
// secret. TestEverySettingIsInAccessInventoryOrExempt lists all other settings.
var trustSettings = []string{
	"listen", "http-listen", "mirror-listen", "metrics-listen", "cluster-listen", "control-socket", "ui", "virtual-ip",
	"join", "cluster-secret-file", "initial-secret-file", "blob-source-identity",
	"tls", "tls-cert", "tls-key", "tls-client-ca", "acme-directory", "acme-ca-file", "hostnames", "public-url",
	"open", "admin-user", "admin-password-file", "insecure-http", "token-ttl",
	"trusted-proxies", "cors-origins", "metrics-public", "credential-helper", "serve-stale",
}

// TrustSettings returns the values that `pier access inventory` shows for this node, keyed by the setting's name.
func (c *Config) TrustSettings() map[string]string {
	return c.valuesOf(trustSettings...)
}
