package cluster

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"pier/cluster/transport"
)

// FileReport lists the problems that CheckFiles found in a data directory.
type FileReport struct {
	// Identity is set if the identity file is missing or damaged, which keeps the node from starting.
	Identity error
	// Log is set if the Raft log is missing or damaged. A member of a cluster repairs that by itself.
	Log error
	// Secret is set if the file with the cluster's secret exists but can't be used.
	Secret error
	// JournalDamage is set if the Raft log's journal is damaged before its last record. The node can still start, but
	// doesn't vote until all other voters have responded to it.
	JournalDamage error
	// Torn is true if the journal's last record is invalid, as after a power failure. The node will drop that record.
	Torn bool
	// Outdated explains why the disk may have lost votes or log entries, if the node had detected that before it
	// stopped.
	Outdated string
}

// HasLeft reports whether the node in the data directory dir has left its cluster, so that New would return ErrLeft.
func HasLeft(dir string) bool {
	id, _ := loadIdentity(dir) // With a damaged identity, New fails with a different error.
	return id.Phase == phaseLeft
}

// IsNew reports whether the node in the data directory dir has neither been in a cluster nor accepted an invite.
func IsNew(dir string) bool {
	id, err := loadIdentity(dir)
	return err == nil && id.Phase == phaseNew
}

// CheckLogInPlace returns an error if the next start wouldn't find the Raft log that this node is writing.
func (n *node) CheckLogInPlace() error { return n.raft.Log.CheckFilesInPlace() }

// CheckIdentityFile returns an error if the next start wouldn't find this node's identity.
func (n *node) CheckIdentityFile() error {
	if !n.IsReady() {
		return nil // A new node may not have written the file yet.
	}

	stored, err := loadIdentity(n.cfg.DataDir)
	if err != nil || stored.ID != n.id {
		return fmt.Errorf("%s is missing, unreadable, damaged or from another node",
			filepath.Join(n.cfg.DataDir, identityFile))
	}

	return nil
}

// CheckFiles checks the identity file, the secret file and every Raft log entry of the stopped node in dir.
func CheckFiles(dir string) FileReport {
	var r FileReport

	id, err := loadIdentity(dir)
	if err != nil {
		r.Identity = err
	} else if id.File == "" {
		r.Identity = fmt.Errorf("the file %s with the node's identity is missing", identityFile)
	}
	r.Outdated = id.Fault

	// A missing secret file isn't a problem, because the node may be configured to use a different path.
	_, err = transport.LoadSecrets(filepath.Join(dir, secretFile))
	if !errors.Is(err, os.ErrNotExist) {
		r.Secret = err
	}

	r.Log = r.checkLog(filepath.Join(dir, logFile))
	return r
}

// checkLog records the condition of the journal in r, and returns an error unless every log entry can be read.
func (r *FileReport) checkLog(path string) (err error) {
	if _, err := os.Stat(path); err != nil {
		return fmt.Errorf("the raft log is missing: %w", err)
	}

	log, err := openLog(path)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, log.Close()) }()

	r.JournalDamage = log.Damage()
	r.Torn = log.Torn()
	return log.CheckEntries(0)
}
