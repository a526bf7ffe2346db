package api

import (
	"testing"

	"github.com/opencontainers/go-digest"

	"pier/api/client"
	"pier/fsm"
	"pier/internal/oci"
	"pier/test/kit/apitest"
	"pier/test/kit/bubble"
)

// backupChecker returns a function that checks the level of the finding about backups. It uses the control socket,
// which also works without access control.
func backupChecker(f *apitest.Fixture) func(registry, want string) {
	control := serveControlSocket(f, f.Nodes[0].Cluster)

	return func(registry, want string) {
		f.Helper()

		findings, err := client.Diagnose.Do(f.Context(), control, client.None{})
		f.Must(findings, err)

		got := ""
		for _, finding := range findings {
			if finding.Check == "backup" {
				got = finding.Level
			}
		}

		if got != want {
			f.Errorf("level of the backup finding for %s = %q, want %q", registry, got, want)
		}
	}
}

func TestDoctorAsksForFirstBackupOfOwnImages(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f, _, _ := withUpstream(t)
		wantFinding := backupChecker(f)
		propose := func(cmd fsm.Command) { f.Must(f.Nodes[0].Log.Propose(t.Context(), cmd)) }
		wantFinding("an empty registry", "")

		f.Want(f.Do("GET", "/v2/hub/app/manifests/1", nil, f.As("root")), 200, "")
		wantFinding("a cache", "")

		index := apitest.EmptyIndex()
		push := fsm.PutManifest{Repo: "team/app", Digest: digest.FromBytes(index), MediaType: oci.TypeOCIIndex, Body: index}
		propose(push)
		wantFinding("a registry with an image of its own", client.LevelWarning)

		propose(fsm.DeleteRepository{Repo: push.Repo})
		wantFinding("a cache with a deleted repository", "")

		propose(push)
		propose(fsm.SetSetting{Key: fsm.SettingAccess, Value: fsm.AccessOpen})
		wantFinding("an open registry with accounts", client.LevelWarning)

		propose(fsm.RecordSnapshot{Index: 1, Time: 1})
		wantFinding("a registry with a snapshot", "")
	})
}

func TestDoctorAsksForNoBackupWithoutAccounts(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithAccess(t, 1, nil)
		wantFinding := backupChecker(f)
		f.PushImage(f.Nodes[0], "team/app", "1", "")
		wantFinding("a trial", "")

		f.User("root")
		wantFinding("a registry with an account", client.LevelWarning)
	})
}
