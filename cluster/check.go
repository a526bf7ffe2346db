package cluster

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/hashicorp/raft"

	"pier/cluster/transport"
)

// CheckFiles returns what is wrong with a stopped node's identity, secret and log.
func CheckFiles(dir string) (faults []error) {
	id, err := loadIdentity(dir)
	if err == nil && id.File == "" {
		err = fmt.Errorf("the file %s with the node's identity is missing", identityFile)
	}
	_, secretErr := transport.LoadSecrets(filepath.Join(dir, secretFile))
	if errors.Is(secretErr, os.ErrNotExist) { // a setting may name another file
		secretErr = nil
	}
	for _, err := range []error{err, secretErr, checkLog(filepath.Join(dir, logFile))} {
		if err != nil {
			faults = append(faults, err)
		}
	}
	return faults
}

func checkLog(path string) (err error) {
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
	return errors.Join(err, log.Damage())
}
