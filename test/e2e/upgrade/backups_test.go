//go:build e2e

package upgrade

import (
	"context"
	"flag"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"filippo.io/age"

	"pier/test/kit/cosign"
	"pier/test/kit/process"
)

var update = flag.Bool("update", false, "record this version's backup, and the previous version's metrics")

// firstBackup is the oldest backup. It lacks the records that createRecords adds.
const firstBackup = "c7a92af4dbe6.tar"

// The current version can restore a backup made by each release. In testdata, VERSION.tar is the backup, and VERSION.id
// holds the ID of the image in it. Before 0.3.0, the files were named after the release's commit.
func TestReleasedBackupsRestore(t *testing.T) {
	t.Parallel()

	current := buildCurrent(t)

	newest := filepath.Join("testdata", chartVersion(t)+".tar")
	if _, err := os.Stat(newest); err != nil && *update {
		saveBackup(t, current, newest)
	}
	archives, err := filepath.Glob("testdata/*.tar")
	if err != nil || !slices.Contains(archives, newest) {
		t.Fatalf("%s is missing (%v); run this test with -update", newest, err)
	}
	for _, archive := range archives {
		t.Run(filepath.Base(archive), func(t *testing.T) { testRestore(t, current, archive) })
	}
}

// Until the upgrade is finalized, the previous version can restore the backups of this one.
// TestUpgradeKeepsBucketRestorable covers the snapshots.
func TestPreviousVersionRestoresNewBackups(t *testing.T) {
	previous, current := buildPrevious(t), buildCurrent(t)
	serveBucket(t)

	key, err := age.GenerateX25519Identity()
	must(t, err)
	keyFile := filepath.Join(t.TempDir(), "pier.key")
	must(t, os.WriteFile(keyFile, []byte(key.String()), 0o600))
	encrypt, decrypt := "--encrypt-to "+key.Recipient().String(), []string{"--identity", keyFile}

	n := previous.start(t, t.TempDir(), 1).Nodes[0]
	robot := login{"ci", configure(t, n, "http://127.0.0.1:1/hook")}
	must(t, n.Stop())
	n.SetBinary(current.path)
	must(t, n.Start())

	img, id, err := newImage()
	must(t, err)
	must(t, repeat(t.Context(), func(ctx context.Context) error { return robot.push(ctx, n, "v1", img) }))

	for name, test := range map[string]struct {
		target, createFlags string
		restoreFlags        []string
	}{
		"directory":           {t.TempDir(), "", nil},
		"encrypted directory": {t.TempDir(), encrypt, decrypt},
		"S3":                  {bucketURL + "-clear", "--in-clear", nil},
		"encrypted S3":        {bucketURL, encrypt, decrypt},
	} {
		t.Run(name, func(t *testing.T) {
			create := []string{"backup", "create", test.target, "--data-dir", n.DataDir}
			_, err := current.run(t.Context(), "", append(create, strings.Fields(test.createFlags)...)...)
			must(t, err)

			restored := previous.restore(t, test.target, test.restoreFlags...)
			wantRecords(t, restored, configuredRecords)
			must(t, repeat(t.Context(), func(ctx context.Context) error { return robot.pull(ctx, restored, "v1", id) }))
		})
	}
}

// chartVersion returns the latest release's version, such as v0.4.0.
func chartVersion(t *testing.T) string {
	chart, err := os.ReadFile("../../../deploy/chart/Chart.yaml")
	must(t, err)

	_, rest, _ := strings.Cut(string(chart), "appVersion:")
	return strings.Fields(rest)[0]
}

func idFile(archive string) string { return strings.TrimSuffix(archive, ".tar") + ".id" }

func saveBackup(t *testing.T, p program, archive string) {
	n := p.start(t, t.TempDir(), 1).Nodes[0]
	img, id, err := newImage()
	must(t, err)
	must(t, login{}.push(t.Context(), n, "v1", img))

	robot := login{"ci", configure(t, n, "http://127.0.0.1:1/hook")}
	createRecords(t, n, robot)

	r := &rollout{t: t, nodes: []*process.Node{n}, robot: robot}
	vendor := mirrorImage(t, n)
	r.useNamespace(p)
	r.useScanner(p, vendor)
	createLevel4Records(t, n)
	createLevel5Records(t, n, robot)
	wantEveryKind(t, n)

	backup, err := p.run(t.Context(), "", "backup", "create", "-", "--in-clear", "--data-dir", n.DataDir)
	must(t, err)
	must(t, os.WriteFile(idFile(archive), []byte(id+"\n"), 0o644))
	must(t, os.WriteFile(archive, []byte(backup), 0o644))
}

// migratedRobot has the login and the secret that a robot had in another registry.
var migratedRobot = login{"robot$migrated+ci", "Zq7Lw2Xc9Vb4Nm1Kj6Hg3Fd8Sa5Po0Iu"}

// level4Records lists the records that createLevel4Records adds, in the format of wantRecords.
var level4Records = map[string]string{
	"policy ls -o json": "migrated/** !latest aliases",
	"robot ls":          "robot$migrated+ci team-locked disabled",
}

// createLevel4Records adds the records and the fields that are new in version 0.4.0, apart from those of a bucket.
func createLevel4Records(t *testing.T, n *process.Node) {
	change(t, n, migratedRobot.secret,
		"robot add migrated --grant push:migrated/** --secret-file - --login "+migratedRobot.user)
	change(t, n, "", "robot add team-locked --namespace team")
	change(t, n, "", "robot disable team-locked")
	change(t, n, `policies: [{pattern: migrated/**,
  retention: [{tags: ["*", "!latest"], keep_last: 5, keep_aliases: true}]}]`, "apply -f -")
	change(t, n, "another-secret",
		"access provider add oidc sso --replace --issuer https://127.0.0.1:1 --client-id pier --client-secret-file -")
}

// level5Records lists the records that createLevel5Records adds, in the format of wantRecords.
var level5Records = map[string]string{
	"image ls --untagged kept/app -o json": "former_tag latest since",
	"policy ls -o json":                    "expiring/** keep_untagged",
	"policy signer ls":                     "hardware",
	"webhook ls -o json":                   "security image.vulnerable",
}

// createLevel5Records adds the records and the fields that are new in version 1.0.0-rc.1.
func createLevel5Records(t *testing.T, n *process.Node, robot login) {
	// The second push leaves the first image untagged.
	for range 2 {
		must(t, repeat(t.Context(), func(ctx context.Context) error { return robot.pushNew(ctx, n, "kept/app:latest") }))
	}
	change(t, n, "", "policy set expiring/** --keep-untagged 90d")

	key := filepath.Join(t.TempDir(), "rsa.pub")
	must(t, os.WriteFile(key, []byte(cosign.NewRSAKey().Public()), 0o600))
	change(t, n, "", "policy signer add hardware --key "+key)

	change(t, n, "", "webhook add security http://127.0.0.1:1 --registry registry.example.org --type image.vulnerable")
	wantRecords(t, n, level5Records)
}

// restore verifies the backup in a directory or a bucket, and starts a single node from it.
func (p program) restore(t *testing.T, backup string, flags ...string) *process.Node {
	t.Helper()

	ctx, dir := t.Context(), t.TempDir()
	_, err := p.run(ctx, "", append([]string{"backup", "verify", backup}, flags...)...)
	must(t, err)
	args := []string{"backup", "restore", backup, "--data-dir", filepath.Join(dir, "n1")}
	_, err = p.run(ctx, "", append(args, flags...)...)
	must(t, err)

	return p.start(t, dir, 1).Nodes[0]
}

func testRestore(t *testing.T, p program, archive string) {
	ctx, backup := t.Context(), t.TempDir()
	unpack(t, archive, backup)
	n := p.restore(t, backup)

	wantRecords(t, n, configuredRecords)
	switch filepath.Base(archive) {
	case firstBackup:
		wantRecords(t, n, map[string]string{"webhook ls": "deploy.example.org"})
	case string(firstRelease) + ".tar":
		wantRecords(t, n, lastingRecords)
	case string(secondRelease) + ".tar":
		wantRecords(t, n, lastingRecords, teamRecords)
	case "v0.3.0.tar":
		wantRecords(t, n, lastingRecords, teamRecords, gateRecords)
		must(t, checkKeys(t, n, "/documents/allowlist\x00"))
	case "v0.4.0.tar", "v0.5.0.tar", "v0.6.0.tar":
		wantRestoredLevel4(t, n)
	default:
		wantRestoredLevel4(t, n)
		wantRecords(t, n, level5Records)
		must(t, checkKeys(t, n, "/untagged/", "/untaggedOrder/"))
	}

	text, err := os.ReadFile(idFile(archive))
	must(t, err)
	alice, id := login{"alice", password}, strings.TrimSpace(string(text))
	must(t, repeat(ctx, func(ctx context.Context) error { return alice.pull(ctx, n, "v1", id) }))
	err = repeat(ctx, func(ctx context.Context) error { return login{}.pull(ctx, n, "v1", id) })
	if !hasStatus(err, http.StatusUnauthorized) {
		t.Errorf("anonymous pull from the restored registry: error = %v, want a 401", err)
	}
	other, _, err := newImage()
	must(t, err)
	must(t, repeat(ctx, func(ctx context.Context) error { return alice.push(ctx, n, "v2", other) }))
	if alice.push(ctx, n, "v1", other) == nil {
		t.Error("the tag v1 could be overwritten, want the restored policy to keep it immutable")
	}
}

// wantRestoredLevel4 checks the records that backups contain from version 0.4.0 on.
func wantRestoredLevel4(t *testing.T, n *process.Node) {
	t.Helper()

	wantRecords(t, n, lastingRecords, teamRecords, gateRecords, level4Records)
	must(t, checkKeys(t, n, "/documents/allowlist\x00", "/documents/robot-login\x00"))

	push := func(ctx context.Context) error { return migratedRobot.pushNew(ctx, n, "migrated/app:1") }
	must(t, repeat(t.Context(), push))
}
