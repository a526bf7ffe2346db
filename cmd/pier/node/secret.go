package node

import (
	"errors"
	"fmt"
	"log/slog"
	"os"

	"github.com/google/uuid"

	"pier/api/auth"
	"pier/cluster/transport"
	"pier/cmd/pier/config"
	"pier/internal/disk"
)

// warnReadable logs a warning if every user of this machine can use the cluster's secret.
func warnReadable(cfg config.Config, logger *slog.Logger) {
	path := cfg.SecretFile()
	if info, err := os.Stat(path); err == nil && info.Mode().Perm()&0o007 != 0 {
		logger.Warn("THE CLUSTER SECRET IS NOT PROTECTED: every user of this machine can read it; chmod o= the file",
			"file", path, "mode", info.Mode().Perm())
	}
}

// loadSecrets reads the cluster's secrets. If the file is missing, it copies initial-secret-file. Without that
// setting it creates a new secret. But if the cluster has other nodes, it fails, since this node needs their secret.
func loadSecrets(cfg config.Config, hasOthers bool) (transport.Secrets, error) {
	path := cfg.SecretFile()
	if _, err := os.Stat(path); errors.Is(err, os.ErrNotExist) && cfg.InitialSecretFile != "" {
		initial, err := transport.LoadSecrets(cfg.InitialSecretFile)
		if err == nil {
			err = createSecretFile(path, initial)
		}
		if err != nil {
			return nil, fmt.Errorf("copy initial-secret-file to the data directory: %w", err)
		}
	} else if errors.Is(err, os.ErrNotExist) {
		if hasOthers {
			return nil, fmt.Errorf("%s with the cluster's secret is missing: copy it from another node; "+
				"if all nodes have lost it, run `pier cluster recover` on the one with the newest state (`--dry-run` shows it) "+
				"and start it, run `pier cluster rejoin` on the others, and copy its new secret to them", path)
		}
		if err := createSecretFile(path, transport.Secrets{transport.NewSecret()}); err != nil {
			return nil, fmt.Errorf("make a cluster secret (the file %s is missing): %w", path, err)
		}
	}
	secrets, err := transport.LoadSecrets(path)
	if err != nil {
		return nil, fmt.Errorf("read the cluster secret: %w", err)
	}
	return secrets, nil
}

// createSecretFile never replaces a file, because nodes that share a volume may start at the same time.
func createSecretFile(path string, secrets transport.Secrets) error {
	fresh := path + "." + uuid.NewString()
	defer func() { _ = os.Remove(fresh) }()
	err := transport.SaveSecrets(fresh, secrets)
	if err == nil {
		err = disk.RenameNew(fresh, path)
	}
	if errors.Is(err, os.ErrExist) {
		return nil
	}
	return err
}

// useSecrets derives the token keys and the CA of --tls auto from the cluster's secrets.
func (p *parts) useSecrets(secrets transport.Secrets) error {
	keys, err := auth.NewKeys(secrets.TokenSeeds())
	if err == nil {
		err = p.certs.SetSeeds(secrets.AuthoritySeeds())
	}
	if err == nil {
		p.keys.Store(keys) // forgets the tokens that were verified with older keys
	}
	return err
}
