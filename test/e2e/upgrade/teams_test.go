//go:build e2e

package upgrade

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-containerregistry/pkg/name"
	"github.com/google/go-containerregistry/pkg/v1/remote"

	"pier/api/client"
	"pier/test/kit/cosign"
	"pier/test/kit/ociclient"
	"pier/test/kit/process"
	"pier/test/kit/wait"
)

var (
	root = login{"root", password}
	// chief is a user who is granted the admin permission on team/** while the cluster still runs version 0.1.0.
	chief = login{"chief", password}
	alice = login{"alice", password}
)

// The grants and policies of version 0.1.0 keep their meaning, except that --keep-versions no longer counts a tag with
// an unknown version suffix as a release. A member that never starts with the new version can be removed, which lets
// the migration go ahead.
func TestUpgradeFromFirstReleaseKeepsGrantsAndPolicies(t *testing.T) {
	t.Parallel()

	write := func(t *testing.T, dir string, nodes []*process.Node) error {
		createOldRules(t, nodes[0])
		wantOldRules(t, nodes[0])
		wantExpired(t, nodes[0], "1.2 1.3 build-1")
		return stopAll(t, dir, nodes)
	}
	_, nodes := recording{"level-1-rules", firstRelease, 3, write}.open(t, buildCurrent(t))
	first, last, lost := nodes[0], nodes[1], nodes[2]

	must(t, first.Start())
	must(t, last.Start())

	wantWaitingFor(t, first, lost)
	change(t, first, "", "cluster remove --force "+lost.Name)

	wantOldRules(t, last)
	wantExpired(t, last, "1.2 build-1")

	change(t, first, "", "access limits --allow-host 127.0.0.1")
	for _, command := range teamCommands(t) {
		change(t, first, "", command)
	}
	wantAudited(t, last, client.RemoveNode.Path, lost.Name)
	wantAudited(t, last, client.AddRobot.Path, "team-ci")

	// The user chief, who has the admin permission on the namespace, must still be refused requests that only owners may
	// make.
	wantOwnerPowers(t, last, chief, http.StatusForbidden)
	wantOwnerPowers(t, last, login{"olga", password}, http.StatusOK)
	wantExpired(t, last, "1.2 build-1 pr-1")
	wantEqualStates(t, nodes[:2])
}

// teamCommands returns commands that version 0.1.0 didn't have.
func teamCommands(t *testing.T) []string {
	key := filepath.Join(t.TempDir(), "cosign.pub")
	must(t, os.WriteFile(key, []byte(cosign.NewKey().Public()), 0o600))

	return []string{
		"access limits --public",
		"access grant olga owner team/**",
		"robot add lead --grant owner:team/**",
		"robot add team-ci --namespace team --grant push:team/**",
		"policy signer add qa --namespace team --key " + key,
		"webhook add team-deploy http://127.0.0.1:1 --namespace team --registry registry.example.org",
		"policy set team/** --namespace team --immutable stable",
		"policy set ci/reviews --tags pr-* --keep-last 1",
	}
}

func createOldRules(t *testing.T, n *process.Node) {
	t.Helper()

	for _, user := range []string{"root", "chief", "olga", "alice --group dev"} {
		change(t, n, password, "user add --password-stdin "+user)
	}

	images := strings.FieldsSeq(`team/app:v1 team/sandbox:v1 other/app:1 ci/reviews:pr-1 ci/reviews:pr-2
		ci/builds:v1 ci/builds:prod ci/builds:build-1 ci/builds:build-2 ci/builds:build-3
		ci/versions:1.4 ci/versions:1.3 ci/versions:1.2 ci/versions:2.0-next.1 ci/versions:2.1-rc1`)
	for image := range images {
		must(t, repeat(t.Context(), func(ctx context.Context) error { return root.pushNew(ctx, n, image) }))
	}

	for _, command := range []string{
		"access grant chief admin team/**",
		"access grant group:dev push team/*",
		"access grant authenticated pull ci/**",
		"policy set ** --immutable v*",
		"policy set team/sandbox --immutable frozen", // The longer pattern loosens the rule.
		"policy set team/small --quota 1KiB",
		"policy set ci/** --keep-last 2 --keep-tags prod",
		"policy set ci/versions --keep-versions 2",
	} {
		change(t, n, "", command)
	}
}

// wantOldRules checks that a node enforces the grants, immutable tags and quota of createOldRules.
func wantOldRules(t *testing.T, n *process.Node) {
	t.Helper()

	for _, push := range []struct {
		caller         login
		image, refusal string
	}{
		{alice, "team/app:dev", ""},
		{alice, "team/deep/app:dev", "403 Forbidden"},
		{alice, "ci/builds:dev", "DENIED"},
		{chief, "team/deep/app:dev", ""},
		{chief, "other/app:dev", "403 Forbidden"},
		{alice, "team/app:v1", "immutable"},
		{alice, "team/sandbox:v1", ""},
		{alice, "team/small:dev", "quota"},
	} {
		wait.Until(t, waitTimeout, fmt.Sprintf("%s pushes %s", push.caller.user, push.image), func() error {
			err := push.caller.pushNew(t.Context(), n, push.image)
			if err == nil && push.refusal != "" {
				t.Fatalf("%s accepted the push by %s of %s, want a refusal that contains %q",
					n.Name, push.caller.user, push.image, push.refusal)
			}
			if push.refusal != "" && strings.Contains(err.Error(), push.refusal) {
				return nil
			}
			return err
		})
	}

	alice.wantStatus(t, n, http.StatusOK, "GET /v2/ci/builds/tags/list")
	alice.wantStatus(t, n, http.StatusForbidden, "GET /v2/other/app/tags/list")

	const collect = `POST /api/v1/collection/now?repository=team/sandbox {"repository":"team/sandbox"}`
	alice.wantStatus(t, n, http.StatusForbidden, collect)
	chief.wantStatus(t, n, http.StatusOK, collect)
	wantOwnerPowers(t, n, chief, http.StatusForbidden)
}

// wantOwnerPowers checks the status of requests that need the owner permission on team/**.
func wantOwnerPowers(t *testing.T, n *process.Node, caller login, status int) {
	t.Helper()

	for _, request := range []string{
		`GET /api/v1/access`,
		`GET /api/v1/access/trust`,
		`GET /api/v1/audit`,
		`GET /api/v1/signers`,
		`GET /api/v1/webhooks`,
		`POST /api/v1/access/grant {"subject":"alice","right":"pull","pattern":"team/**"}`,
		`POST /api/v1/access/robot/rotate {"name":"team-ci"}`,
		`POST /api/v1/policy/set {"pattern":"team/app","keep_last":100}`,
	} {
		caller.wantStatus(t, n, status, request)
	}
}

// wantExpired checks which tags below ci/ the stored policies would delete, according to a node.
func wantExpired(t *testing.T, n *process.Node, want string) {
	t.Helper()

	var effect client.PolicyEffect
	must(t, repeat(t.Context(), func(ctx context.Context) (err error) {
		unchanged := client.PolicyTest{Pattern: "ci/**"}
		effect, err = client.TestPolicy.Do(ctx, control(n), unchanged)
		return err
	}))

	var expired []string
	for _, result := range effect.Results {
		if !result.Keep {
			expired = append(expired, result.Tag)
		}
	}

	slices.Sort(expired)
	if got := strings.Join(expired, " "); got != want {
		t.Fatalf("tags that the retention preview on %s lists for deletion = %q, want %q: %+v",
			n.Name, got, want, effect.Results)
	}
}

// wantAudited checks that the audit log shows a successful call from the replicated state.
func wantAudited(t *testing.T, n *process.Node, path, target string) {
	t.Helper()

	matches := func(line client.AuditLine) bool {
		isCall := strings.HasSuffix(line.Action, path) && strings.Contains(line.Target, target)
		return isCall && line.Status == http.StatusOK && line.Replicated
	}

	wait.Until(t, waitTimeout, "the audit log has "+path+" "+target, func() error {
		page, err := client.ReadAudit.Do(t.Context(), control(n), client.AuditRequest{Only: "changes", Limit: 1000})
		if err != nil {
			return err
		}
		if len(page.Unreachable) > 0 || !slices.ContainsFunc(page.Lines, matches) {
			return fmt.Errorf("audit log = %+v, want a matching entry and no unreachable nodes", page)
		}
		return nil
	})
}

// pushNew pushes a new image, whose name has the form REPOSITORY:TAG.
func (l login) pushNew(ctx context.Context, n *process.Node, image string) error {
	ref, refErr := name.NewTag(strings.TrimPrefix(n.URL, "http://")+"/"+image, name.Insecure)
	img, _, imageErr := newImage()
	if err := errors.Join(refErr, imageErr); err != nil {
		return err
	}
	return remote.Write(ref, img, l.options(ctx)...)
}

// wantStatus checks the status of a request of the form "METHOD PATH BODY". It retries while the node is unavailable.
func (l login) wantStatus(t *testing.T, n *process.Node, want int, text string) {
	t.Helper()

	method, rest, _ := strings.Cut(text, " ")
	path, body, _ := strings.Cut(rest, " ")

	wait.Until(t, waitTimeout, text, func() error {
		request, err := http.NewRequestWithContext(t.Context(), method, n.URL+path, strings.NewReader(body))
		must(t, err)
		request.SetBasicAuth(l.user, l.secret)

		response, err := http.DefaultClient.Do(request)
		if err != nil {
			return err
		}
		must(t, response.Body.Close())

		if response.StatusCode == http.StatusServiceUnavailable || response.StatusCode == http.StatusTooManyRequests {
			return errors.New(response.Status)
		}
		if response.StatusCode != want {
			t.Fatalf("%s as %s on %s: got %s, want %d", text, l.user, n.Name, response.Status, want)
		}
		return nil
	})
}

// The current version starts on a data directory of version 0.2.0 with grants and policies that it would now refuse as
// too expensive, and still applies them.
func TestUpgradeKeepsPatternsThatAreNowRefusedAsTooExpensive(t *testing.T) {
	t.Parallel()

	write := func(t *testing.T, dir string, nodes []*process.Node) error {
		n := nodes[0]
		configure(t, n, "http://127.0.0.1:1/hook")
		must(t, repeat(t.Context(), func(ctx context.Context) error { return alice.pushNew(ctx, n, "team/app:v1") }))
		createCostlyEntries(t, n)
		return stopAll(t, dir, nodes)
	}
	_, nodes := recording{"level-2-costly-patterns", secondRelease, 1, write}.open(t, buildCurrent(t))
	n := nodes[0]

	startAll(t, n)
	wantPendingUpgrade(t, n)
	wantCostlyEntries(t, n)

	change(t, n, "", "cluster finalize")
	must(t, checkKeys(t, n, "/meta/checksum"))
	wantCostlyEntries(t, n)

	wantLockedOut(t, n, buildPrevious(t))
	wantRecords(t, n, configuredRecords, map[string]string{"image ls team/app": "v1"})
	wantNoAlarm(t, n)
}

// createCostlyEntries creates grants and policies whose patterns version 0.2.0 accepted, but which the current version
// refuses as too expensive.
func createCostlyEntries(t *testing.T, n *process.Node) {
	change(t, n, password, "user add nina --password-stdin")

	change(t, n, "", "access grant nina owner deep/**")

	callAsNina(t, n, client.AddGrant.Path, `{"subject":"nina","right":"owner","pattern":"deep/a/b/c/**"}`)
	callAsNina(t, n, client.AddGrant.Path, `{"subject":"nina","right":"pull","pattern":"deep/**/shared"}`)
	change(t, n, "", "access revoke nina owner deep/**")
	callAsNina(t, n, client.SetPolicy.Path, `{"pattern":"deep/a/b/c/**","immutable":["nested-*"]}`)
}

func callAsNina(t *testing.T, n *process.Node, path, body string) {
	t.Helper()

	nina := ociclient.Client{
		BaseURL:     func() string { return n.URL },
		HTTP:        http.DefaultClient,
		Credentials: ociclient.Basic("nina", password),
	}
	must(t, repeat(t.Context(), func(context.Context) error {
		_, _, err := nina.Want(http.StatusOK, "POST", client.Prefix+path, []byte(body))
		return err
	}))
}

// wantCostlyEntries checks that the entries of createCostlyEntries still apply, and that the doctor names them.
func wantCostlyEntries(t *testing.T, n *process.Node) {
	t.Helper()

	wantRecords(t, n, map[string]string{
		"access explain nina pull deep/x/y/shared": "yes",
		"access explain nina push deep/a/b/c/app":  "yes",
		"policy explain deep/a/b/c/app":            "nested-*",
	})
	callAsNina(t, n, client.SetPolicy.Path, `{"pattern":"deep/a/b/c/**","undo":"30d"}`)

	said := fmt.Sprint(n.Pier(t.Context(), "doctor"))
	for _, entry := range []string{"nina owner deep/a/b/c/**", "nina pull deep/**/shared", "** in deep/a/b/c"} {
		if !strings.Contains(said, entry) {
			t.Errorf("want pier doctor to report the expensive entry %q, got: %s", entry, said)
		}
	}
}
