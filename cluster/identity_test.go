package cluster

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"pier/cluster/transport"
	"pier/internal/disk"
	"pier/test/kit/stranger"
)

// Every request checks whether this node was removed. That check must not wait while the identity file is written.
func TestWritingIdentityFileDoesNotBlockRequests(t *testing.T) {
	s := &identityStore{dir: t.TempDir(), makeRoom: func(bool) bool { return false }}
	done := make(chan error)
	go func() {
		done <- s.update(func(*identity) {
			// Take the mutex that requests need, and hold it until the file exists, to show that writing doesn't need it.
			if !s.mu.TryLock() {
				t.Error("identityStore.update held the mutex during the update, want it free so that requests aren't blocked")
			}
		})
	}()
	eventually(t, func() error {
		_, err := os.Stat(filepath.Join(s.dir, identityFile))
		return err
	})
	s.mu.Unlock()
	if err := <-done; err != nil {
		t.Error(err)
	}
}

func TestJoinAndForgetLeaveLinkTargetsUntouched(t *testing.T) {
	for _, link := range stranger.Links() {
		dir := t.TempDir()
		stranger.Files(t, dir, logFile+".bak", secretFile+disk.TempSuffix)
		for _, name := range []string{identityFile, stagedFile} {
			link(t, filepath.Join(dir, name))
			link(t, filepath.Join(dir, name+disk.TempSuffix))
		}
		link(t, filepath.Join(dir, logFile))
		stranger.HardLink(t, filepath.Join(dir, secretFile))
		joined := stagedJoin{Identity: identity{ID: "a"}, Secrets: transport.Secrets{transport.NewSecret()}}
		if err := errors.Join(stage(dir, joined), FinishJoin(dir, func() error { return nil }), Forget(dir)); err != nil {
			t.Error(err)
		}
	}
}
