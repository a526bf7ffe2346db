//go:build e2e

package replication

import (
	"encoding/json"
	"net/http"
	"path"
	"slices"
	"strings"
	"testing"
	"time"

	"pier/images/transfer"
	"pier/test/kit/cosign"
	"pier/test/kit/harness"
)

// site is a source with a destination, whose steps build on each other.
type site struct {
	*source
	to  *destination
	key cosign.Key
}

// The steps are the problems that users have reported with the replication of other registries.
func TestReplicationToRealRegistries(t *testing.T) {
	for name, kind := range kinds() {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := site{source: startSource(t, 1), to: startDestination(t, kind), key: cosign.NewKey()}

			release := s.copyAllTagsOldestFirst()
			s.copyNothingTwice()
			s.copyBackNothing()
			s.reportUncreatedRepository()
			s.overwriteTag()

			j := s.follow(s.to, s.Nodes[0])
			s.copyLateSignatures(j, release)
			s.outlastOutage(j, release)
		})
	}
}

// export runs the command once, and returns its result.
func (s site) export(wantExit int, flags ...string) transfer.Result {
	s.t.Helper()

	cmd := s.command(exportArgs(s.to, append(flags, "-o", "json")...)...)
	cmd.Stderr = s.t.Output()
	out, _ := cmd.Output()

	var result transfer.Result
	if err := json.Unmarshal(out, &result); err != nil || cmd.ProcessState.ExitCode() != wantExit {
		s.t.Fatalf("the export ended with %v and printed %s, want JSON and exit code %d", cmd.ProcessState, out, wantExit)
	}
	return result
}

// All tags of an image must arrive (goharbor/harbor#21623), and the oldest first (#17401, #23549). The account at the
// destination can do nothing but pull and push (#13795).
func (s site) copyAllTagsOldestFirst() harness.Image {
	tags := []string{"v2", "v9", "v1", "v1.0"}

	release := harness.NewMultiPlatformImage("team/app", "", 100_000, 0)
	for _, release.Tag = range tags {
		s.push(release)
	}

	s.push(signatureOf(release, s.key.Sign))
	s.push(harness.NewImage("team/app", "dev", 100))

	shared := release
	shared.Repo = "team/web"
	s.push(shared)

	result := s.export(0)
	if result.Blobs != int64(len(release.Blobs))+2 {
		s.t.Errorf("the export sent %d blobs, want the image's %d and the signature's 2", result.Blobs, len(release.Blobs))
	}

	var arrived []string
	for _, request := range s.to.takeRequests("PUT /v2/acme/app/manifests/v") {
		arrived = append(arrived, path.Base(request))
	}
	if !slices.Equal(arrived, tags) {
		s.t.Errorf("the tags arrived in the order %q, want %q", arrived, tags)
	}

	if found := compare(s.source, s.to, "team/app", exceptions{}); found.tags != len(tags) || found.referrers == 0 {
		s.t.Errorf("the comparison found %d tags and %d referrers, want %d and some", found.tags, found.referrers, len(tags))
	}
	compare(s.source, s.to, "team/web", exceptions{})
	return release
}

func (s site) wantNoWrites(what string) {
	s.t.Helper()
	if writes := s.to.takeRequests("POST /v2", "PUT", "PATCH", "DELETE"); len(writes) > 0 {
		s.t.Errorf("%s sent %q, want no writes", what, writes)
	}
}

func (s site) copyNothingTwice() {
	s.to.takeRequests()
	s.export(0)
	s.wantNoWrites("a run without changes")
}

// Two opposite jobs must not loop (#17754). Only Pier can export, so an import is the job in the other direction.
func (s site) copyBackNothing() {
	args := []string{"import", s.to.url, "acme/app:v*", "--as", "team/app", "--replace", "-o", "json"}
	out, err := s.Nodes[0].Pier(s.t.Context(), append(args, s.to.flags()...)...)
	must(s.t, err)

	var result transfer.Result
	must(s.t, json.Unmarshal([]byte(out), &result))
	if result.Unchanged == 0 || result.Moved+result.Referrers > 0 {
		s.t.Errorf("the import in the other direction printed %s, want unchanged tags", out)
	}

	s.export(0)
	s.wantNoWrites("a run after the import")
}

// A repository that the destination lacks must be reported, and stop no other (#14069).
func (s site) reportUncreatedRepository() {
	s.push(harness.NewImage("team/uncreated", "v1", 100))
	s.push(harness.NewImage("team/web", "v2", 100))

	result := s.export(1)
	isNamed := result.Failed == 1 && result.Failures[0].Image == "team/uncreated:v1"
	if !isNamed || !strings.Contains(result.Failures[0].Reason, "the repository doesn't exist") {
		s.t.Errorf("the failures are %+v, want the one image with the destination's reason", result.Failures)
	}
	compare(s.source, s.to, "team/web", exceptions{})

	_, err := s.Nodes[0].Pier(s.t.Context(), "repo", "rm", "team/uncreated", "--yes")
	must(s.t, err)
}

func (s site) overwriteTag() {
	previous := s.to.repository("team/web").resolve("v2")
	s.push(harness.NewImage("team/web", "v2", 100))

	s.to.takeRequests()
	out, err := s.command(exportArgs(s.to, "--dry-run")...).CombinedOutput()
	want := "acme/web:v2@" + previous.String() + " would be replaced"
	if err != nil || !strings.Contains(string(out), want) {
		s.t.Errorf("the dry run printed %s (error: %v), want %q", out, err, want)
	}
	s.wantNoWrites("the dry run")

	s.export(0)
	compare(s.source, s.to, "team/web", exceptions{})
}

// A late signature must pass the filter for tags (#17479).
func (s site) copyLateSignatures(j *job, release harness.Image) {
	j.catchUp()
	s.to.takeRequests()

	s.push(signatureOf(release, s.key.SignWithTag))
	for d, body := range release.Platforms {
		s.push(signatureOf(harness.Image{Repo: release.Repo, Digest: d, Manifest: body}, s.key.SignWithReferrer))
	}
	j.catchUp()

	if requests := s.to.takeRequests("HEAD /v2/acme/web", "GET /v2/acme/web"); len(requests) > 0 {
		s.t.Errorf("the signatures caused the requests %q, want none for another repository", requests)
	}
	if found := compare(s.source, s.to, "team/app", exceptions{}); found.signatureTags == 0 {
		s.t.Error("the comparison found no signature tag, want one")
	}
}

// While the destination is down, a rescan replaces a report that is due, and someone deletes an image that is due.
func (s site) outlastOutage(j *job, release harness.Image) {
	s.to.kill()

	replaced := s.rescan(release)
	deleted := s.push(harness.NewImage("team/app", "v3", 100))
	behindSince := time.Now()
	j.awaitOutput("502 Bad Gateway")

	s.rescan(release)
	_, _, err := s.as("ci", s.Nodes[0]).Want(
		http.StatusAccepted, http.MethodDelete, "/v2/team/app/manifests/"+deleted.Digest.String(), nil)
	must(s.t, err)
	s.push(harness.NewImage("team/app", "v4", 100))

	if j.checkCurrent(behindSince) == nil {
		s.t.Error("the metric calls the destination current during its outage, want it to be behind")
	}

	s.to.start()
	j.catchUp()
	j.awaitOutput("acme/app:v4 added")

	compare(s.source, s.to, "team/app", exceptions{})
	if slices.Contains(s.to.repository("team/app").referrers(release.Digest), replaced.Digest) {
		s.t.Error("the destination got the replaced report, want only the current one")
	}
}

func TestWrongPasswordIsSentRarelyAndExplained(t *testing.T) {
	t.Parallel()
	s := site{source: startSource(t, 1), to: startDestination(t, (*destination).startWithTokens)}
	for _, repo := range []string{"team/a", "team/b", "team/c"} {
		s.push(harness.NewImage(repo, "v1", 100))
	}

	s.to.write("password", "wrong")
	result := s.export(1)

	if logins := s.to.takeRequests("GET /tokens"); !strings.Contains(result.Error, "check --user") || len(logins) > 2 {
		t.Errorf("the export failed with %q after %d logins, want advice after at most 2", result.Error, len(logins))
	}
}
