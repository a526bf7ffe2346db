//go:build e2e

package upgrade

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"pier/api/client"
	"pier/test/kit/cosign"
	"pier/test/kit/process"
	"pier/test/kit/upstream"
	"pier/test/kit/wait"
)

// scanReport is what the scanner prints for every image.
const scanReport = `{"bomFormat": "CycloneDX", "components": [{"bom-ref": "a", "name": "flask", "version": "1"}],
"vulnerabilities": [{"id": "CVE-2099-1", "ratings": [{"severity": "high"}], "affects": [{"ref": "a"}]}]}`

// mirrorImage syncs the image vendor.example.org/db:stable, and returns its upstream. The upstream reports a rate
// limit, so that the node exports the corresponding metric.
func mirrorImage(t *testing.T, n *process.Node) *upstream.Registry {
	t.Helper()

	vendor := &upstream.Registry{}
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("RateLimit-Limit", "1000;w=21600")
		w.Header().Set("RateLimit-Remaining", "999;w=21600")
		vendor.ServeHTTP(w, r)
	}))
	t.Cleanup(server.Close)

	publishImage(vendor, "first")
	change(t, n, "", "upstream add vendor.example.org --ahead db --fresh 0 --url "+server.URL)
	change(t, n, "", "upstream sync vendor.example.org")
	return vendor
}

// publishImage points the upstream's tag db:stable at a container image whose layer has the given content.
func publishImage(vendor *upstream.Registry, layer string) digest.Digest {
	const format = `{"os": "linux", "architecture": "amd64", "rootfs": {"type": "layers", "diff_ids": [%q]}}`
	config := fmt.Appendf(nil, format, digest.FromString(layer))

	img := cosign.New(ocispec.MediaTypeImageConfig, config, ocispec.MediaTypeImageLayer, []byte(layer))
	vendor.Put("db", "stable", img.Body(), img.Blobs)
	return img.Digest()
}

// useClusterSettings changes the number of replicas, compacts a state file, and restarts a node when that is safe.
func (r *rollout) useClusterSettings(current program) {
	first, last := r.nodes[0], r.nodes[len(r.nodes)-1]

	change(r.t, first, "", "cluster set --replicas 2 --no-wait")
	wait.Until(r.t, waitTimeout, "the cluster keeps two replicas", func() error {
		status, err := client.GetStatus.Do(r.t.Context(), control(last), client.None{})
		if err == nil && status.Replicas != 2 {
			return fmt.Errorf("status = %+v, want 2 replicas", status)
		}
		return err
	})

	_, err := first.Pier(r.t.Context(), "cluster", "ok-to-stop", first.Name, last.Name)
	if err == nil {
		r.t.Fatal("pier cluster ok-to-stop succeeded for two of three nodes, want a refusal")
	}

	change(r.t, last, "", "cluster compact")
	change(r.t, first, "", "cluster ok-to-stop "+last.Name)
	r.replace(last, current)
}

// useNamespace gives the existing repositories below team/ an owner, who then manages them.
func (r *rollout) useNamespace(p program) {
	first, last := r.nodes[0], r.nodes[len(r.nodes)-1]
	owner := r.addRobot("lead", "owner:team/**")

	r.runAs(p, owner, "access", "grant", "group:reviewers", "pull", "team/app")
	change(r.t, first, "", "group add reviewers alice")
	wantAudited(r.t, last, client.AddGrant.Path, "group:reviewers")
	owner.wantStatus(r.t, first, http.StatusForbidden,
		`POST /api/v1/access/grant {"subject":"alice","right":"pull","pattern":"other/**"}`)

	r.runAs(p, owner, "image", "tag", "team/app:running", "promoted")
	r.runAs(p, owner, "repo", "set", "team/app", "--description", "storefront")

	change(r.t, first, "", "access limits --allow-host 127.0.0.1")
	change(r.t, first, "", "robot add team-ci --namespace team --grant push:team/**")

	// Push two tags for the retention rule. It must delete pr-1, and keep the tags that the background clients push.
	for _, image := range []string{"team/app:pr-1", "team/app:pr-2"} {
		must(r.t, repeat(r.t.Context(), func(ctx context.Context) error { return owner.pushNew(ctx, first, image) }))
	}
	r.runAs(p, owner, "policy", "set", "team/app", "--tags", "pr-*", "--keep-last", "1", "--yes")
	change(r.t, first, "", "policy run")

	wantRecords(r.t, last, teamRecords, map[string]string{"trash ls": "team/app:pr-1"})
}

// useScanner scans a pushed and a mirrored image.
func (r *rollout) useScanner(p program, vendor *upstream.Registry) {
	first, last := r.nodes[0], r.nodes[len(r.nodes)-1]
	scanner := r.addRobot("scanner", "scan:**")

	report := filepath.Join(r.t.TempDir(), "report.json")
	must(r.t, os.WriteFile(report, []byte(scanReport), 0o600))

	r.runAs(p, scanner, "scan", "run", "team/app:running", "vendor.example.org/db:stable", "--exec", "cat "+report)
	wantRecords(r.t, last, map[string]string{
		"scan find CVE-2099-1": "team/app vendor.example.org/db",
		"audit events -o json": "image.vulnerable CVE-2099-1",
	})

	if scanner.pushNew(r.t.Context(), first, "team/app:running") == nil {
		r.t.Fatal("a robot with only the scan permission overwrote a tag, want the push refused")
	}

	// Check that a mirrored tag still follows its upstream after a scan report has been attached to its image.
	moved := publishImage(vendor, "second")
	change(r.t, first, "", "upstream sync vendor.example.org")
	wantRecords(r.t, last, map[string]string{"image ls vendor.example.org/db -o json": moved.String()})
}

// teamRecords lists the records that useNamespace creates, in the format of wantRecords.
var teamRecords = map[string]string{
	"access inventory":            "lead owner group:reviewers vendor.example.org",
	"audit ls --user lead":        "group:reviewers",
	"group show reviewers":        "alice",
	"policy ls":                   "pr-*",
	"repo ls -o json":             "storefront",
	"image ls team/app --limit 0": "promoted pr-2",
}

// addRobot creates a robot with one grant, and returns its credentials. It gets the secret by rotating it, because a
// rotation is safe to retry after a timeout.
func (r *rollout) addRobot(name, grant string) login {
	change(r.t, r.nodes[0], "", "robot add "+name+" --grant "+grant)

	robot := login{user: name}
	must(r.t, repeat(r.t.Context(), func(ctx context.Context) (err error) {
		robot.secret, err = r.nodes[0].Pier(ctx, "robot", "rotate", name, "--yes")
		return err
	}))
	return robot
}

// runAs runs a command with a robot's credentials through the first node, until it succeeds.
func (r *rollout) runAs(p program, robot login, args ...string) {
	r.t.Helper()

	wait.Until(r.t, waitTimeout, strings.Join(args, " "), func() error {
		_, err := p.run(r.t.Context(), robot.secret, append(args, "--server", r.nodes[0].URL)...)
		return err
	})
}

// wantPullsOfAllNodes checks that a node can collect the pull times from its peers, which a --keep-used rule needs.
func wantPullsOfAllNodes(t *testing.T, n *process.Node) {
	change(t, n, "", "policy set "+repository+" --keep-used 30d")
	change(t, n, "", "policy run")
}

// usePreviousFeatures uses the features that were enabled by finalizing the previous version. They must keep working
// after the upgrade to the current version.
func usePreviousFeatures(t *testing.T, n *process.Node) {
	change(t, n, "", "policy set pending/** --scanned-tags release-* --fail-on high")
	change(t, n, "", "scan allowlist add CVE-2026-5678 pending/** --reason unused --expires 90d")
	change(t, n, "", "access limits --robot-lifetime 365d")
	wantRecords(t, n, map[string]string{"cluster status": "agreed"})
}
