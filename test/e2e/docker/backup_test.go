//go:build e2e

package docker

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"pier/test/kit/wait"
)

func TestBackupInContainerNeedsVolume(t *testing.T) {
	name := prefix() + "-backup-" + randomName(t)
	docker(t, "run", "-d", "--name", name, "--network", "none", "pier")
	t.Cleanup(func() { docker(t, "rm", "-fv", name) })
	wait.Until(t, 60*time.Second, name+" healthy", func() error { return healthy(name) })

	for _, args := range []string{"/backup", "backup/new", "/dev/shm/pier", "/backup --dry-run"} {
		out, err := try("", nil, "sh", "-c", "docker exec "+name+" pier backup create "+args)
		if err == nil || !strings.Contains(fmt.Sprint(out, err), "isn't on a persistent volume") {
			t.Errorf("pier backup create %s = %q, %v, want a refusal that asks for a volume", args, out, err)
		}
	}

	docker(t, "exec", name, "pier", "backup", "create", "/backup", "--allow-ephemeral")
	docker(t, "exec", name, "pier", "backup", "create", "-", "--in-clear")

	docker(t, "volume", "create", name)
	t.Cleanup(func() { docker(t, "volume", "rm", name) })
	docker(t, "run", "--rm", "--volumes-from", name, "-v", name+":/backup", "pier", "backup", "create", "/backup/new")
}

// A default volume would share the disk of the data, and `down --volumes` would delete both.
func TestProductionComposeFileDemandsABackupTarget(t *testing.T) {
	config := func(env ...string) (string, error) {
		files := []string{"-f", "docker-compose.yml", "-f", "deploy/compose/production.yml", "config"}
		return try(repository(t), env, oldCompose(t), files...)
	}

	if _, err := config("BACKUP_DIR="); err == nil || !strings.Contains(err.Error(), "on another disk") {
		t.Errorf("the error without BACKUP_DIR = %v, want one that asks for a directory on another disk", err)
	}
	if out, err := config("BACKUP_DIR=/mnt/backup/pier"); !strings.Contains(out, "/mnt/backup/pier:/backup") {
		t.Errorf("the configuration with BACKUP_DIR = %s (%v), want that directory mounted", out, err)
	}
}
