package cluster

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/hashicorp/raft"

	"pier/cluster/transport"
)

// FileReport is what CheckFiles has found.
type FileReport struct {
	// Faults keep the node from starting, or end it later.
	Faults []error
	// Secret says why the file with the cluster's secret can't be used.
	Secret error
	// JournalDamage is damage before the journal's last record. The node starts, with an outdated disk.
	JournalDamage error
	// Torn says that the node will drop the journal's last record.
	Torn bool
	// Outdated says why the node knew its disk to be outdated when it stopped, or is empty.
	Outdated string
}

// HasLeft reports whether the node of a data directory refuses to start with ErrLeft.
func HasLeft(dir string) bool {
	id, _ := loadIdentity(dir) // a damaged identity has another error
	return id.Phase == phaseLeft
}

// CheckFiles checks a stopped node's identity, secret and log.
func CheckFiles(dir string) (r FileReport) {
	id, err := loadIdentity(dir)
	if err == nil && id.File == "" {
		err = fmt.Errorf("the file %s with the node's identity is missing", identityFile)
	}
	_, secretErr := transport.LoadSecrets(filepath.Join(dir, secretFile))
	if errors.Is(secretErr, os.ErrNotExist) { // a setting may name another file
		secretErr = nil
	}
	r.Secret = secretErr
	for _, err := range []error{err, r.checkLog(filepath.Join(dir, logFile))} {
		if err != nil {
			r.Faults = append(r.Faults, err)
		}
	}
	r.Outdated = id.Fault
	return r
}

func (r *FileReport) checkLog(path string) (err error) {
	if _, err := os.Stat(path); err != nil {
		return fmt.Errorf("the raft log is missing: %w", err)
	}
	log, err := openLog(path)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, log.Close()) }()
	first, err := log.FirstIndex()
	if err != nil {
		return err
	}
	last, err := log.LastIndex()
	for i := first; i <= last && i > 0 && err == nil; i++ {
		if err = log.GetLog(i, new(raft.Log)); err != nil {
			err = fmt.Errorf("entry %d of the raft log: %w", i, err)
		}
	}
	r.JournalDamage, r.Torn = log.Damage(), log.Torn()
	return err
}
