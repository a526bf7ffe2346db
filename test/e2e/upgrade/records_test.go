//go:build e2e

package upgrade

import (
	"context"
	"fmt"
	"maps"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/api/client"
	"pier/test/kit/cosign"
	"pier/test/kit/oidc"
	"pier/test/kit/process"
	"pier/test/kit/upstream"
	"pier/test/kit/wait"
)

// createRecords adds every kind of stored record that configure doesn't add, except for those of
// TestUpgradeKeepsACMECertificate and TestUpgradeKeepsBucketRestorable. The robot must be an administrator.
func createRecords(t *testing.T, n *process.Node, robot login) {
	t.Helper()

	img, _, err := newImage()
	must(t, err)
	for _, tag := range []string{"running", "discarded"} {
		must(t, repeat(t.Context(), func(ctx context.Context) error { return robot.push(ctx, n, tag, img) }))
	}
	change(t, n, "", "image rm team/app:discarded --yes")
	change(t, n, "registry.example.org/team/app:running",
		"image in-use set --name production --host registry.example.org")

	key := filepath.Join(t.TempDir(), "cosign.pub")
	must(t, os.WriteFile(key, []byte(cosign.NewKey().Public()), 0o600))
	change(t, n, "", "policy signer add release --key "+key)

	change(t, n, "", "webhook add chat http://127.0.0.1:1 --registry registry.example.org")
	change(t, n, "", "webhook pause chat")

	change(t, n, "", "policy set gated/** --scanned-tags release-* --fail-on critical")
	change(t, n, "", "scan allowlist add CVE-2026-1234 gated/** --reason unused --expires 90d")

	createAccessRecords(t, n)
	createUpstreamRecords(t, n)

	change(t, n, "", "cluster secret rotate")
	change(t, n, "", "cluster invite --ttl 1d")
	change(t, n, "", "backup create -") // A backup on the data's disk leaves no record.
}

func createAccessRecords(t *testing.T, n *process.Node) {
	t.Helper()

	change(t, n, password, "user add former --password-stdin")
	change(t, n, "", "user rm former")
	change(t, n, password,
		"access provider add oidc sso --issuer https://127.0.0.1:1 --client-id pier --client-secret-file -")

	attempt := 0
	must(t, repeat(t.Context(), func(ctx context.Context) error {
		session, err := client.New(client.Options{Server: n.URL}).LogIn(ctx, "alice", password)
		if err != nil {
			return err
		}

		attempt++
		alice := client.New(client.Options{Server: n.URL, Login: session})
		return client.AddToken.Run(ctx, alice, client.TokenRequest{Name: fmt.Sprint("laptop", attempt)})
	}))

	// The first login of a CI job binds the trust rule to the job's project.
	issuer := oidc.New(t, nil)
	change(t, n, "", "robot trust add jobs --robot ci --audience registry --claim repository=team/app --insecure-http "+
		"--issuer "+issuer.Issuer())
	job := login{"ci", issuer.Token(time.Now(), map[string]any{"repository": "team/app", "repository_id": "4711"})}
	img, _, err := newImage()
	must(t, err)
	wait.Until(t, waitTimeout, "the trust rule is bound", func() error {
		if err := job.push(t.Context(), n, "job", img); err != nil {
			return err
		}
		return checkKeys(t, n, "/documents/project\x00")
	})
}

// createUpstreamRecords syncs a signed image from an upstream, and then moves its tag there, so that an update is
// pending.
func createUpstreamRecords(t *testing.T, n *process.Node) {
	t.Helper()

	hub := &upstream.Registry{}
	server := httptest.NewServer(hub)
	t.Cleanup(server.Close)
	publish := func(repo, content string) digest.Digest {
		artifact := cosign.New("application/vnd.example.config", []byte("{}"), "text/plain", []byte(content))
		hub.Put(repo, "stable", artifact.Body(), artifact.Blobs)
		return artifact.Digest()
	}

	signature := cosign.NewKey().Sign(publish("base", "first"))
	hub.Put("base", "", signature.Body(), signature.Blobs)
	publish("tools", "tools")
	leaked := publish("leaked", "secret")
	change(t, n, "", "upstream add hub.example.org --ahead base,tools,leaked --delay 365d --fresh 0 --limit 7GiB "+
		"--url "+server.URL)
	change(t, n, "", "upstream sync hub.example.org")

	publish("base", "second")
	wait.Until(t, waitTimeout, "an update is pending", func() error {
		_, _ = n.Pier(t.Context(), "upstream", "sync", "hub.example.org") // the check below tells whether it worked
		return checkOutput(t.Context(), n, "upstream ls hub.example.org", "base:stable")
	})
	change(t, n, "", "image rm hub.example.org/tools:stable --yes")
	change(t, n, "", "image rm --purge --yes hub.example.org/leaked@"+leaked.String())
}

// change retries a pier command until it succeeds. On a retry, an error that the record already exists or is gone
// counts as success, because an attempt that timed out may have taken effect.
func change(t *testing.T, n *process.Node, input, command string) {
	t.Helper()

	repeated := false
	wait.Until(t, waitTimeout, command, func() error {
		_, err := runConfirmed(t, n, input, command)
		if err == nil {
			return nil
		}

		mentioned := func(text string) bool { return strings.Contains(err.Error(), text) }
		if repeated && slices.ContainsFunc([]string{"already", "exists", "no such"}, mentioned) {
			return nil
		}
		repeated = true
		return err
	})
}

// These tables map commands to the words that they must print.
var (
	// configuredRecords lists the records that configure creates.
	configuredRecords = map[string]string{
		"user ls":    "root alice dev",
		"robot ls":   "ci",
		"access ls":  "group:dev push team/**",
		"policy ls":  "team/** v*",
		"webhook ls": "deploy",
	}

	// lastingRecords lists the records from createRecords that never expire, so that even an old backup restores them.
	lastingRecords = map[string]string{
		"image in-use ls production":    "team/app running",
		"access provider ls":            "sso 127.0.0.1:1",
		"robot trust ls":                "jobs repository=team/app",
		"policy signer ls":              "release",
		"image ls hub.example.org/base": "stable",
		"upstream ls hub.example.org":   "365d GiB tools",
		"webhook ls":                    "chat paused",
	}

	// gateRecords lists the release gate's policy, which backups contain from version 0.3.0 on.
	gateRecords = map[string]string{"policy ls": "gated/** release-*"}

	// expiringRecords lists the records from createRecords that expire, or that belong to one particular cluster.
	expiringRecords = map[string]string{
		"scan allowlist ls":           "CVE-2026-1234",
		"cluster invite ls -o json":   "expires",
		"cluster secret status":       "until",
		"auth token ls --all":         "alice laptop",
		"trash ls":                    "team/app:discarded tools:stable",
		"upstream ls hub.example.org": "base:stable",
	}
)

// wantRecords runs each command of the tables on a node, and checks that it prints the listed words.
func wantRecords(t *testing.T, n *process.Node, tables ...map[string]string) {
	t.Helper()

	for _, table := range tables {
		for command, words := range table {
			must(t, repeat(t.Context(), func(ctx context.Context) error { return checkOutput(ctx, n, command, words) }))
		}
	}
}

func checkOutput(ctx context.Context, n *process.Node, command, words string) error {
	out, err := n.Pier(ctx, strings.Fields(command)...)
	if err != nil {
		return err
	}

	for word := range strings.FieldsSeq(words) {
		if !strings.Contains(out, word) {
			return fmt.Errorf("want the output of pier %s to contain %s, got:\n%s", command, word, out)
		}
	}
	return nil
}

// wantEveryKind checks that a node's state has a document of each released kind, and each type of record.
func wantEveryKind(t *testing.T, n *process.Node) {
	t.Helper()

	prefixes := strings.Fields(`/blobs/ /events/ /grants/ /history/ /invites/ /manifests/ /nodes/ /policies/ /principals/
		/referrers/ /repos/ /unwanted/ /meta/holds /settings/access /settings/cluster_id /settings/last_backup
		/audit/ /descriptions/ /uploaded/`)
	kinds, err := os.ReadFile("../../../fsm/testdata/formats/kinds.txt")
	must(t, err)
	for kind := range strings.FieldsSeq(string(kinds) + " robot-namespace delegated limits purged robot-use allowlist") {
		// TestUpgradeKeepsACMECertificate covers the acme documents.
		if kind != "acme" {
			prefixes = append(prefixes, "/documents/"+kind+"\x00")
		}
	}

	wait.Until(t, waitTimeout, n.Name+" has every kind of record", func() error { return checkKeys(t, n, prefixes...) })
}

// checkKeys returns an error unless a node's state has a key with each of the prefixes.
func checkKeys(t *testing.T, n *process.Node, prefixes ...string) error {
	state, err := readState(t.Context(), n, filepath.Join(filepath.Dir(n.DataDir), "downloaded-state.db"))
	if err != nil {
		return err
	}

	keys := slices.Collect(maps.Keys(state))
	for _, prefix := range prefixes {
		if !slices.ContainsFunc(keys, func(key string) bool { return strings.HasPrefix(key, prefix) }) {
			return fmt.Errorf("the state has no key that begins with %q, want at least one", prefix)
		}
	}
	return nil
}
