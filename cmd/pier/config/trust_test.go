package config

import (
	"slices"
	"testing"
)

func TestEverySettingIsInAccessInventoryOrExempt(t *testing.T) {
	notInInventory := []string{
		// `pier access inventory` reads the following settings from the node's record, so TrustSettings omits them.
		"name", "cluster-advertise", "zone", "voter",
		// The following settings give nobody access. That includes blob-source, because blobs are verified by digest.
		"data-dir", "bootstrap-expect", "max-voters", "raft-timeout", "blob-dir", "replicas", "write-quorum",
		"require-init", "maintenance",
		"replication-rate", "repair-delay", "disk-reserve", "upload-ttl", "blob-source", "capacity", "acme-email",
		"max-in-flight", "shutdown-delay", "shutdown-timeout", "log-level", "log-format", "access-log", "audit-pulls",
	}

	var cfg Config
	shown := cfg.TrustSettings()
	if len(shown) != len(trustSettings) {
		t.Errorf("only %d of the %d names in trustSettings are settings, want all of them", len(shown), len(trustSettings))
	}

	for _, setting := range cfg.Settings() {
		if _, isShown := shown[setting.Name]; isShown == slices.Contains(notInInventory, setting.Name) {
			t.Errorf("add %s to trustSettings if it confers trust, and otherwise to this test", setting.Name)
		}
	}
}
