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

// warnReadable logs a warning if the cluster secret file is accessible to all users of this machine.
func warnReadable(cfg config.Config, logger *slog.Logger) {
	path := cfg.SecretFile()
	if info, err := os.Stat(path); err == nil && info.Mode().Perm()&0o007 != 0 {
		logger.Warn("THE CLUSTER SECRET IS NOT PROTECTED: every user of this machine can read it; chmod o= the file",
			"file", path, "mode", info.Mode().Perm())
	}
}

// loadSecrets reads the cluster secrets, creating their file first if it doesn't exist. hasOthers says whether the
// cluster has other members.
func loadSecrets(cfg config.Config, hasOthers bool) (transport.Secrets, error) {
	path := cfg.SecretFile()
	if _, err := os.Stat(path); errors.Is(err, os.ErrNotExist) {
		if err := initSecretFile(cfg, hasOthers); err != nil {
			return nil, err
		}
	}

	secrets, err := transport.LoadSecrets(path)
	if err != nil {
		return nil, fmt.Errorf("read the cluster secret: %w", err)
	}

	return secrets, nil
}

// initSecretFile creates the missing secret file, by copying --initial-secret-file or else by generating a new secret.
// If the cluster has other members, initSecretFile fails instead of generating a secret that they wouldn't accept.
func initSecretFile(cfg config.Config, hasOthers bool) error {
	path := cfg.SecretFile()

	if cfg.InitialSecretFile != "" {
		return copySecretFile(cfg)
	}

	if hasOthers {
		return fmt.Errorf("the cluster secret file %s is missing: copy it from another node; if all nodes have lost it, "+
			"run `pier cluster recover` on the one with the newest state (`--dry-run` shows it) and start it, "+
			"run `pier cluster rejoin` on the others, and copy its new secret to them", path)
	}

	if err := createSecretFile(path, transport.Secrets{transport.NewSecret()}); err != nil {
		return fmt.Errorf("make a cluster secret (the file %s is missing): %w", path, err)
	}

	return nil
}

// copySecretFile replaces the secrets in the data directory with those in --initial-secret-file.
func copySecretFile(cfg config.Config) error {
	secrets, err := transport.LoadSecrets(cfg.InitialSecretFile)
	if err != nil {
		return fmt.Errorf("read initial-secret-file: %w", err)
	}

	return transport.SaveSecrets(cfg.SecretFile(), secrets)
}

// createSecretFile writes secrets to path, unless that file already exists. Nodes that share a volume may start at the
// same time, and must all use the secret that was written first.
func createSecretFile(path string, secrets transport.Secrets) error {
	tempPath := path + "." + uuid.NewString()
	defer func() { _ = os.Remove(tempPath) }()

	if err := transport.SaveSecrets(tempPath, secrets); err != nil {
		return err
	}

	err := disk.RenameNew(tempPath, path)
	if errors.Is(err, os.ErrExist) {
		return nil
	}

	return err
}

// useSecrets updates what is derived from the cluster secrets: the keys for tokens and snapshots, and the CA of
// --tls auto.
func (p *parts) useSecrets(secrets transport.Secrets) error {
	p.secrets.Store(&secrets)

	keys, err := auth.NewKeys(secrets.TokenSeeds())
	if err != nil {
		return err
	}

	if err := p.certs.SetSeeds(secrets.AuthoritySeeds()); err != nil {
		return err
	}

	// Replacing the keys also drops the cache of tokens that were verified with the old ones.
	p.keys.Store(keys)
	return nil
}
