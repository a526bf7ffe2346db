// Package backup implements `pier backup`, which creates, verifies and restores backups.
package backup

import (
	"os"
	"strings"

	"github.com/spf13/cobra"

	"pier/api/backup"
	"pier/cluster/transport"
	"pier/cmd/pier/cli"
	"pier/cmd/pier/config"
)

// New returns the noun for backups.
func New() *cobra.Command {
	s := &cli.Session{}
	return cli.RequireVerb(s.Group("backup", "Create, verify and restore backups",
		"  pier backup create /backup --keep 7d,4w,12m\n  pier backup restore /backup team/app",
		newCreate(), newList(s), newVerify(s), newRestore()))
}

// warnOfExpiry passes on the store's announcement that it will delete the target's files.
func warnOfExpiry(s *cli.Session, target *backup.Target) {
	if announced := target.Expiry(); announced != "" {
		s.Warn(announced + "; that also breaks newer backups, which share old layers; remove the expiry rule, and use --keep")
	}
}

// isDirectoryTarget reports whether a TARGET argument names a directory, as opposed to a URL or a stream.
func isDirectoryTarget(name string) bool {
	return name != "-" && !strings.Contains(name, "://")
}

// openBackups opens a target for reading. A directory that exists is accepted whatever its name.
func openBackups(name string, keys backup.Options) (*backup.Target, error) {
	if isDirectoryTarget(name) && cli.IsMissing(name) {
		if err := cli.CheckDestination(name); err != nil {
			return nil, err
		}
	}

	return backup.Open(name, keys)
}

func addIdentity(cmd *cobra.Command, keys *backup.Options) {
	cmd.Flags().StringVar(&keys.Identity, "identity", "",
		"file with the age identity (private key) that decrypts the backup")
}

// snapshotKeys derives keys from the cluster secrets that a node would find. It skips unreadable files, because full
// backups need no secret.
func snapshotKeys(dataDir string) (current, old [][]byte) {
	cfg := config.FromEnvironment(os.Environ())
	cfg.DataDir = dataDir

	for _, file := range []string{cfg.SecretFile(), cfg.InitialSecretFile} {
		secrets, _ := transport.LoadSecrets(file)
		if keys := secrets.SnapshotKeys(); len(keys) > 0 {
			current = append(current, keys[0])
			old = append(old, keys[1:]...)
		}
	}
	return current, old
}
