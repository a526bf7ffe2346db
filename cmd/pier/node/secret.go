package node

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"uuid"

	"pier/api/access/auth"
	"pier/cluster/records"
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

// loadValidSecrets is like loadSecrets, but leaves out the secrets that the state has revoked, because the file may be
// an old copy. members is the number of nodes in the state, which is 0 after a restore or a recovery.
//
// A node without peers also refuses to sign with a secret that a rotation has replaced. Starting another rotation
// instead would lock out the nodes that are about to join with the same file.
func (p *parts) loadValidSecrets(members int) (transport.Secrets, error) {
	stored, err := loadSecrets(p.cfg, members > 1)
	if err != nil {
		return nil, err
	}

	rotation, _, _ := records.Records{State: p.state.State}.Rotation() // The doctor reports an unreadable record.
	wouldRevive := func(own transport.Secrets) bool { return members <= 1 && rotation.WouldRevive(own) }

	valid := rotation.WithoutRevoked(stored, members == 0)
	if len(valid) == len(stored) && !wouldRevive(valid) {
		return stored, nil
	}

	// The operator may have corrected the initial file since it was copied.
	if len(valid) == 0 || wouldRevive(valid) {
		initial, _ := transport.LoadSecrets(p.cfg.InitialSecretFile)
		if corrected := rotation.WithoutRevoked(initial, members == 0); len(corrected) > 0 {
			valid = corrected
		}
	}

	if wouldRevive(valid) {
		return nil, fmt.Errorf("a rotation has replaced the cluster secret in %s; use the file from after the rotation; "+
			"if all its copies are lost, insert a new first line from `openssl rand -base64 32`, "+
			"and set up the clients again", cmp.Or(p.cfg.InitialSecretFile, p.cfg.SecretFile()))
	}
	if len(valid) == 0 {
		return nil, fmt.Errorf("a rotation has revoked the cluster secret; put the current one into %s; "+
			"if all its copies are lost, use a new one from `openssl rand -base64 32`, and set up the clients again",
			cmp.Or(p.cfg.InitialSecretFile, p.cfg.SecretFile()))
	}

	p.opts.Logger.Warn("ignoring a revoked cluster secret", "file", p.cfg.SecretFile())
	_ = transport.SaveSecrets(p.cfg.SecretFile(), valid) // A read-only file is filtered at each start.
	return valid, nil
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
	tempPath := path + "." + uuid.New().String()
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
