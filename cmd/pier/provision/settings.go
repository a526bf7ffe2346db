package provision

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"pier/cluster"
	"pier/cmd/pier/config"
	"pier/internal/cafile"
)

// These are the defaults of `pier init` that differ from those of `pier serve`.
const (
	DataDir       = "/var/lib/pier"
	Listen        = "0.0.0.0:5000"
	ClusterListen = "0.0.0.0:7000"
	TLS           = "auto"
)

// fileSettings names the settings whose values are files that must exist.
var fileSettings = []string{
	"tls-cert", "tls-key", "tls-client-ca", "acme-ca-file", "initial-secret-file", "blob-source-identity",
}

// withAbsolutePaths returns a copy of values without relative paths, because the service has another working directory.
func withAbsolutePaths(values config.Values) (config.Values, error) {
	result := maps.Clone(values)
	for _, name := range append([]string{"data-dir", "blob-dir", "blob-source", "cluster-secret-file"}, fileSettings...) {
		if values[name] == "" || strings.Contains(values[name], "://") {
			continue
		}

		path, err := filepath.Abs(values[name])
		if err != nil {
			return nil, err
		}
		result[name] = path
	}

	return result, nil
}

// completeSettings fills in the settings that neither the user nor the file has given.
func (p *plan) completeSettings(ctx context.Context) error {
	preview, err := p.previewInvite(ctx)
	if err != nil {
		return err
	}

	base := preview.Settings
	if len(base) == 0 {
		base = config.Values{"listen": Listen, "cluster-listen": ClusterListen, "tls": TLS}
	}

	p.inheritVirtualIP(base)
	if err := inherit(p.values, base); err != nil {
		return fmt.Errorf("%w:\n%w", ErrSettings, err)
	}

	if !p.existing.isEdited && !p.values.Has("require-init") {
		p.values["require-init"] = "true"
	}

	return advertise(ctx, p.values, preview.LocalHost)
}

// previewInvite asks the inviting cluster for its settings. The result is empty if there is no invite.
func (p *plan) previewInvite(ctx context.Context) (cluster.Preview, error) {
	if p.Invite == "" {
		return cluster.Preview{}, nil
	}

	preview, err := cluster.PreviewInvite(ctx, cluster.JoinConfig{Token: p.Invite})
	if errors.Is(err, cluster.ErrNoContact) {
		return preview, fmt.Errorf("%w\nThe invite wasn't used. Check that the node is running and that the firewall "+
			"allows TCP and UDP on that port, and run this command again. If the address is wrong, run "+
			"`pier init --cluster-advertise HOST:PORT` on that node. After that, or after a rotation of the "+
			"cluster secret, you need a new invite", err)
	}

	return preview, err
}

func choosesTLS(values config.Values) bool { return values.Has("tls") || values.Has("tls-cert") }

// inherit adds the settings of another node to values, unless they are present already or have their default value. It
// returns an error for each setting that the user has to give, because it is specific to the other machine.
func inherit(values, other config.Values) error {
	var ignored []string
	if choosesTLS(values) {
		ignored = []string{"tls", "tls-cert", "tls-key"}
		if values["tls"] != "acme" {
			ignored = append(ignored, "acme-directory", "acme-email", "acme-ca-file")
		}
	}

	var errs []error
	defaults := config.Default().Inheritable(true)
	for _, name := range slices.Sorted(maps.Keys(defaults)) {
		value, ok := other[name]
		if !ok || value == defaults[name] || values.Has(name) || slices.Contains(ignored, name) {
			continue
		}

		if !isPortable(name, value) {
			errs = append(errs, fmt.Errorf("the cluster uses --%s %s; add that flag with the value for this machine",
				name, value))
		}
		values[name] = value
	}

	return errors.Join(errs...)
}

// isPortable reports whether another machine's setting can be used on this machine as it is.
func isPortable(name, value string) bool {
	switch {
	case slices.Contains(fileSettings, name):
		_, err := os.Stat(value)
		return err == nil && filepath.IsAbs(value)

	case slices.Contains(listenSettings, name):
		// Listening on all interfaces instead could expose a port that the operator has confined to one network.
		host, _, _ := net.SplitHostPort(value)
		return isWildcard(host) || config.IsLoopback(value)
	}

	// Only this machine's operator may choose the programs that it runs.
	return name != "credential-helper"
}

func isCache(cfg config.Config) bool { return cfg.Capacity.Explicit && cfg.Capacity.Bytes == 0 }

// validate parses the settings into p.cfg, and checks that the node can start with them.
func (p *plan) validate() error {
	var err error
	p.cfg, err = p.values.Config()
	if err != nil {
		return err
	}

	switch {
	case p.foundsCluster() && (isCache(p.cfg) || !p.cfg.Voter):
		return errors.New("the first node must vote and store images; to join a cluster, add --invite")
	case p.foundsCluster() && len(p.cfg.Join) > 0:
		return errors.New("join: use --invite to join a cluster")
	case p.Invite != "" && p.cfg.ClusterSecretFile != "":
		return errors.New("cluster-secret-file: remove this setting, because the invite provides the secret")
	case !p.cfg.ControlSocket:
		return errors.New("control-socket: `pier init` needs the socket; turn it off afterwards")
	case strings.HasSuffix(p.clusterAddress(), ":0"):
		return errors.New("cluster-listen: want a fixed port, not 0")
	}

	return checkFiles(p.values)
}

// checkFiles returns an error if a setting names a missing file, or if the certificate doesn't match its key.
func checkFiles(values config.Values) error {
	for _, name := range fileSettings {
		if values[name] == "" {
			continue
		}
		if _, err := os.Stat(values[name]); err != nil {
			return fmt.Errorf("%s: %w", name, err)
		}
	}

	if values["tls-cert"] != "" {
		if _, err := cafile.LoadKeyPair(values["tls-cert"], values["tls-key"]); err != nil {
			return fmt.Errorf("tls-cert: %w", err)
		}
	}

	return nil
}
