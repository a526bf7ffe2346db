package images_test

import (
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"

	"pier/api/client"
	"pier/fsm"
	"pier/images"
	"pier/images/propose"
	"pier/images/signature"
	"pier/internal/model"
	"pier/internal/oci"
	"pier/test/kit/apitest"
	"pier/test/kit/bubble"
	"pier/test/kit/cosign"
	"pier/test/kit/harness"
	"pier/test/kit/image"
	"pier/test/kit/ociclient"
	"pier/test/kit/tier"
)

const (
	cycloneDXType = "application/vnd.cyclonedx+json"
	smallSBOM     = `{"bomFormat":"CycloneDX","specVersion":"1.6","components":[{"name":"a","version":"1"}]}`
)

// scanSite is a node with the image team/app:1, a robot that may push, and one that may only scan.
type scanSite struct {
	*harness.Cluster
	node        *harness.Node
	app         harness.Image
	ci, scanner scanAccount
}

// scanAccount has one client that sends a robot's secret with each request, and one that uses access tokens.
type scanAccount struct {
	*harness.Client
	api *client.Client
}

func startScanSite(t *testing.T) *scanSite {
	c := harness.Start(t, 1)
	s := &scanSite{Cluster: c, node: c.Nodes[0], app: harness.NewImage("team/app", "1", 100)}
	s.Must(s.node.Push(s.app))

	root := client.UserRequest{Name: "root", Password: "a long password"}
	s.Must(client.AddUser.Run(t.Context(), s.node.Control(), root))
	s.ci = s.addRobot("ci", "push")
	s.scanner = s.addRobot("scanner", "scan")
	return s
}

func (s *scanSite) addRobot(name, right string) scanAccount {
	request := client.RobotRequest{Name: name, Grants: []client.Grant{{Right: right, Pattern: "team/**"}}}
	robot, err := client.AddRobot.Do(s.T.Context(), s.node.Control(), request)
	s.Must(err)

	login := client.Login{Robot: name, Token: robot.Secret}
	return scanAccount{
		Client: s.node.As(ociclient.Basic(name, robot.Secret)),
		api:    client.New(client.Options{Server: s.node.URL(), Login: login, Dial: s.DialContext}),
	}
}

func (s *scanSite) propose(cmd fsm.Command) {
	s.T.Helper()
	_, err := s.node.Images().Log.Propose(s.T.Context(), propose.Internal("a test"), cmd)
	s.Must(err)
}

// passHours advances the cluster hour one hour at a time, and sweeps after each.
func (s *scanSite) passHours(hours int) {
	for range hours {
		hour, err := s.node.State().Hour()
		s.Must(err)
		s.propose(fsm.SweepBatch{Sweep: fsm.Sweep{Hour: hour + 1}, Size: 250})
	}
}

// target returns the site's only scan target, as it is listed for the given account and scanning tool.
func (s *scanSite) target(account scanAccount, tool string) client.ScanTarget {
	s.T.Helper()
	page, err := client.ListScanTargets.Do(s.T.Context(), account.api, client.ScanTargetsRequest{Tool: tool})
	s.Must(err)
	if len(page.Targets) != 1 {
		s.T.Fatalf("scan targets = %+v, want exactly one", page.Targets)
	}
	return page.Targets[0]
}

// attach attaches a new, unique scan result to the site's image, and returns the result's digest.
func (s *scanSite) attach(account scanAccount, tool, role string) (digest.Digest, error) {
	return account.api.AttachScanResult(s.T.Context(), s.target(account, tool), client.ScanResult{
		Tool:        tool,
		Role:        role,
		MediaType:   cycloneDXType,
		Document:    []byte(smallSBOM),
		Annotations: image.Note(fmt.Sprintf("%x", image.RandomBytes(8))),
	})
}

func (s *scanSite) mustAttach(account scanAccount, tool, role string) digest.Digest {
	s.T.Helper()
	d, err := s.attach(account, tool, role)
	s.Must(err)
	return d
}

func (s *scanSite) wantReferrers(want ...digest.Digest) {
	s.T.Helper()
	got, _, err := s.ci.api.Referrers(s.T.Context(), s.app.Repo, s.app.Digest)
	s.Must(err)

	slices.Sort(want)
	if !slices.Equal(got, want) {
		s.T.Errorf("the image has the referrers %v, want %v", got, want)
	}
}

// wasPulled reports whether a pull of the site's image has been recorded.
func (s *scanSite) wasPulled() bool {
	s.Must(s.node.Images().Leases.ReportPulls(s.T.Context()))
	info, err := s.node.State().StatManifest("team/app", s.app.Digest)
	s.Must(err)
	return !info.Pulled.IsZero()
}

func TestScanReplacesOnlyItsOwnResults(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s := startScanSite(t)
		s.mustAttach(s.ci, "grype", model.ScanReport)
		ofCI := s.mustAttach(s.ci, "grype", model.ScanReport)
		ofTrivy := s.mustAttach(s.scanner, "trivy", model.ScanReport)
		sbom := s.mustAttach(s.scanner, "grype", model.ScanSBOM)
		first := s.mustAttach(s.scanner, "grype", model.ScanReport)

		s.mustAttach(s.scanner, "grype", model.ScanFailure)
		failure := s.mustAttach(s.scanner, "grype", model.ScanFailure)
		s.wantReferrers(ofCI, ofTrivy, sbom, first, failure)

		listed := s.target(s.scanner, "grype")
		got := []string{listed.SBOM.Manifest, listed.Report.Manifest, listed.Failure.Manifest}
		if !slices.Equal(got, []string{sbom.String(), first.String(), failure.String()}) {
			t.Errorf("the scanner's SBOM, report and failure = %v, want %s, %s and %s", got, sbom, first, failure)
		}
		if s.target(s.ci, "grype").SBOM != nil {
			t.Error("the scan target includes another account's SBOM, want none")
		}

		second := s.mustAttach(s.scanner, "grype", model.ScanReport)
		s.wantReferrers(ofCI, ofTrivy, sbom, second)

		// Reports that arrive by an ordinary push, as in an import, must not replace earlier reports.
		one, another := harness.NewReport(s.app), harness.NewReport(s.app)
		s.Must(s.ci.Push(one))
		s.Must(s.ci.Push(another))

		// Propose a replacement directly, to show that the state machine also checks the report's author and subject.
		put := fsm.PutManifest{Repo: "team/app", Digest: one.Digest, Body: one.Manifest}
		forged := fsm.Attach{Put: put, Replaces: []digest.Digest{second, s.app.Digest}}
		_, err := s.node.Images().Gate.ProposeContent(t.Context(), propose.Internal("ci"), forged)
		s.Must(err)
		s.wantReferrers(ofCI, ofTrivy, sbom, second, one.Digest, another.Digest)
	})
}

// withManifest returns an untagged copy of an image with a changed manifest.
func withManifest(img harness.Image, change func(*image.Manifest)) harness.Image {
	var manifest image.Manifest
	_ = json.Unmarshal(img.Manifest, &manifest)
	change(&manifest)

	built := manifest.Build()
	img.Manifest = built.Body
	img.Digest = built.Digest
	img.Tag = built.Digest.String()
	return img
}

func TestScanPermissionAllowsPushingOnlyScanResults(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s := startScanSite(t)
		report := harness.NewReport(s.app)
		s.Must(s.scanner.Push(report))

		tagged, taggedByQuery := report, report
		tagged.Tag = "1"
		taggedByQuery.Tag += "?tag=1"

		other := harness.NewImage("team/app", "1", 100)
		subject := image.Describe(oci.TypeOCIManifest, s.app.Manifest)
		const vex = `{"@context":"https://openvex.dev/ns/v0.2.0",
			"statements":[{"vulnerability":{"name":"CVE-2026-1"},"status":"not_affected"}]}`

		for _, test := range []struct {
			push harness.Image
			want string
		}{
			{other, "no push permission"},
			{tagged, "no push permission"},
			{taggedByQuery, "no push permission"},
			{withManifest(other, func(*image.Manifest) {}), "no push permission"},
			{withManifest(other, func(m *image.Manifest) { m.Subject = &subject }), "could be run"},
			{withManifest(report, func(m *image.Manifest) { m.Layers = append(m.Layers, m.Config) }), "one file"},
			{harness.NewAttachment(s.app, signature.BundleType, []byte(smallSBOM)), "artifact type"},
			{harness.NewAttachment(s.app, model.TypeScanFailure, []byte(vex)), "artifact type"},
			{harness.NewAttachment(s.app, cycloneDXType, []byte(vex)), "another kind"},
			{harness.NewAttachment(s.app, cycloneDXType, s.app.Manifest), "be read"},
			{harness.NewReport(report), "another attachment"},
			{harness.NewReport(other), "stored here"},
			{harness.NewImage("team/new", "1", 100), "404"},
			{harness.NewImage("other/app", "1", 100), "no push permission"},
		} {
			if err := s.scanner.Push(test.push); !strings.Contains(fmt.Sprint(err), test.want) {
				t.Errorf("pushing %s: got %v, want %q", test.push.Manifest, err, test.want)
			}
		}

		_, _, err := s.scanner.Want(http.StatusForbidden, http.MethodDelete, "/v2/team/app/manifests/"+report.Tag, nil)
		s.Must(err)
		s.wantReferrers(report.Digest)
		s.Must(s.ci.Pull(s.app))

		for i := range 11 {
			s.mustAttach(s.scanner, fmt.Sprint("tool", i), model.ScanReport)
		}
		if _, err := s.attach(s.scanner, "another", model.ScanReport); !strings.Contains(fmt.Sprint(err), "already has") {
			t.Errorf("attaching reports of too many different tools = %v, want an \"already has\" error", err)
		}
		s.mustAttach(s.scanner, "tool0", model.ScanReport)
	})
}

func TestScanReadsUnsignedImagesWithoutRecordingAPull(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s := startScanSite(t)
		ctx, operator := t.Context(), s.node.Control()
		puller := s.addRobot("puller", "pull")
		s.Must(client.AddGrant.Run(ctx, operator, client.Grant{Subject: "authenticated", Right: "pull", Pattern: "**"}))
		s.Must(client.AddSigner.Run(ctx, operator, client.Signer{Name: "qa", Keys: []string{cosign.NewKey().Public()}}))
		s.Must(client.SetPolicy.Run(ctx, operator, client.Policy{Pattern: "team/**", Signers: []string{"qa"}}))

		s.Must(s.scanner.Pull(s.app))
		_, _, err := s.ci.api.ScanManifest(ctx, s.app.Repo, s.app.Digest)
		s.Must(err)
		if s.wasPulled() {
			t.Error("the scanner's read was recorded as a pull, want no recorded pull")
		}

		if _, _, err := puller.api.ScanManifest(ctx, s.app.Repo, s.app.Digest); err == nil {
			t.Error("the scan header let an account without the scan permission read an unsigned image, want an error")
		}
		if client.ListScanTargets.Run(ctx, puller.api, client.ScanTargetsRequest{Tool: "grype"}) == nil {
			t.Error("an account without the scan permission could list the scan targets, want an error")
		}

		// Give the puller the scan permission too. Its reads then count as scans only if it marks them as such.
		s.Must(client.AddGrant.Run(ctx, operator, client.Grant{Subject: "puller", Right: "scan", Pattern: "**"}))
		const path = "/v2/team/app/manifests/1"
		_, _, err = puller.Want(http.StatusForbidden, http.MethodGet, path, nil)
		s.Must(err)
		_, _, err = puller.Want(http.StatusOK, http.MethodGet, path, nil, model.HeaderScan, "true")
		s.Must(err)

		_, _, err = s.ci.api.PullManifest(ctx, s.app.Repo, s.app.Digest)
		s.Must(err)
		if !s.wasPulled() {
			t.Error("no pull is recorded after an ordinary pull of the image, want one")
		}
	})
}

// blobsOnDisk runs garbage collection, and returns the number and the total size of the remaining blob files.
func (s *scanSite) blobsOnDisk() (files int, bytes int64) {
	_, err := s.node.Blobs().Collect(s.T.Context())
	s.Must(err)

	for d := range s.node.Files() {
		info, err := os.Stat(s.node.BlobPath(d))
		s.Must(err)

		files++
		bytes += info.Size()
	}
	return files, bytes
}

// describeStorageUse returns a description of the registry's storage use, so that a test can check that repeated scans
// don't increase it. The repository's size and the quota include the trash.
func (s *scanSite) describeStorageUse() string {
	state := s.node.State()
	counts, err := state.Counts()
	s.Must(err)
	info, err := state.RepoInfo("team/app")
	s.Must(err)
	policies, err := state.Policies()
	s.Must(err)
	history, err := state.History("team/app", "1", 10)
	s.Must(err)
	files, bytes := s.blobsOnDisk()

	return fmt.Sprintf("%+v, %+v, quota use %d, %d moves, %d bytes in %d files",
		counts, info, policies[0].Used, len(history), bytes, files)
}

func TestRepeatedScansNeitherGrowStorageNorPreventCleanup(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		s := startScanSite(t)
		s.propose(fsm.PutPolicy{Policy: fsm.Policy{Pattern: "team/**", KeepUsed: 48, Undo: 48, Quota: 1 << 20}})

		var afterFirstDay string
		for day := range 4 {
			for range 3 {
				s.Must(s.scanner.Pull(s.app))
				s.Must(s.scanner.Push(harness.NewReport(s.app)))
			}
			s.Must(s.node.Images().Leases.ReportPulls(t.Context()))
			s.passHours(25)

			if day == 0 {
				afterFirstDay = s.describeStorageUse()
			}
			if now := s.describeStorageUse(); now != afterFirstDay {
				t.Fatalf("repeated scans changed the storage use from %s to %s, want no change", afterFirstDay, now)
			}
		}

		next := harness.NewImage("team/app", "2", 100)
		s.Must(s.ci.Push(next))
		s.passHours(1)
		_, err := s.node.Images().ApplyRetention(t.Context(), images.Step{})
		s.Must(err)

		// Keep scanning the untagged image, which must not prevent its removal. The reads fail once the image is gone.
		for range 8 {
			_ = s.scanner.PullDigests(s.app)
			s.Must(s.node.Images().Leases.ReportPulls(t.Context()))
			s.passHours(24)
		}

		counts, err := s.node.State().Counts()
		s.Must(err)
		if counts.Manifests != 1 || int(counts.Blobs) != len(next.Blobs) {
			t.Errorf("the state's counts = %+v, want only the manifest and blobs of the new image", counts)
		}
		if files, _ := s.blobsOnDisk(); files != len(next.Blobs) {
			t.Errorf("the disk has %d blobs, want only the %d of the new image", files, len(next.Blobs))
		}
	})
}

// listTargets returns the targets on all pages by their digests, and fails the test if one is repeated.
func listTargets(f *apitest.Fixture, query string) (targets map[digest.Digest]client.ScanTarget, pages int) {
	f.Helper()
	targets = make(map[digest.Digest]client.ScanTarget)

	for after := ""; pages == 0 || after != ""; pages++ {
		path := client.Prefix + client.ListScanTargets.Path + "?tool=grype&after=" + after + query
		page := apitest.Decode[client.ScanTargets](f, f.Do("GET", path, nil, f.As("scanner")))
		after = page.Next

		for _, target := range page.Targets {
			if _, isRepeated := targets[digest.Digest(target.Digest)]; isRepeated {
				f.Errorf("the scan target %+v is listed twice, want it once", target)
			}
			targets[digest.Digest(target.Digest)] = target
		}
	}
	return targets, pages
}

func TestScanTargetsAreFilteredAndPaginated(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithAccess(t, 1, nil)
		amd, arm := f.PushPlatform("team/app", "amd64"), f.PushPlatform("team/app", "arm64")
		running, unused := f.PushPlatform("team/app", "s390x"), f.PushPlatform("team/app", "riscv64")
		f.PushIndex("team/app", "both", amd, arm)
		f.PushIndex("team/app", "one", amd)
		f.PushFile("team/app", apitest.File{Type: "text/plain", Content: []byte("no image"), Tag: "file"})
		f.PushArtifact("other/app", apitest.Runnable("1"))

		config := image.NewBlob(v1.MediaTypeImageConfig, []byte("{}"))
		f.PushBlob(f.Nodes[0], "team/many", config.Body)
		for i := range 200 {
			tag := fmt.Sprint(i)
			f.PushBuilt("team/many", tag, image.Manifest{Config: config.Descriptor, Annotations: image.Note(tag)}.Build())
		}

		f.User("root")
		f.User("scanner", "scan:team/**", "pull:other/**")
		inUse := client.InUseRequest{Name: "prod", Images: []string{"team/app@" + running.Digest.String(), "team/app:one"}}
		f.Want(f.Admin(client.SetInUse.Path, inUse), 200, "")

		all, pages := listTargets(f, "")
		if len(all) != 203 || pages != 2 {
			t.Errorf("listing the scan targets returned %d on %d pages, want 203 on 2", len(all), pages)
		}
		if got := all[amd.Digest]; len(got.Tags) != 2 || got.Platform != "linux/amd64" || !got.InUse {
			t.Errorf("the platform of two indexes is listed as %+v, want linux/amd64, in use and with two tags", got)
		}

		for query, want := range map[string][]v1.Descriptor{
			"&tag=b*":                          {amd, arm},
			"&tag=o*":                          {amd},
			"&tag=b*&in_use=true":              {amd},
			"&in_use=true":                     {amd, running},
			"&pattern=team/app":                {amd, arm, running},
			"&pattern=team/app&reference=both": {amd, arm},
			"&pattern=team/app&reference=file": nil,
			"&pattern=team/app&reference=" + unused.Digest.String(): {unused},
		} {
			got, _ := listTargets(f, query)
			isMissing := func(d v1.Descriptor) bool { return got[d.Digest].Digest == "" }
			if len(got) != len(want) || slices.ContainsFunc(want, isMissing) {
				t.Errorf("scan targets for %s = %+v, want %+v", query, got, want)
			}
		}

		for query, want := range map[string]int{
			"other/app": 403, "team/none": 404, "team/app&reference=none": 404, "team/**&reference=one": 400,
			"team/app&tag=.*": 400,
		} {
			path := client.Prefix + client.ListScanTargets.Path + "?tool=grype&pattern=" + query
			if got := f.Do("GET", path, nil, f.As("scanner")); got.StatusCode != want {
				t.Errorf("listing the scan targets for %s = %d %s, want status %d", query, got.StatusCode, got.Content, want)
			}
		}
	})
}
