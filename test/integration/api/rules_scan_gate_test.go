package api

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"time"

	v1 "github.com/opencontainers/image-spec/specs-go/v1"

	"pier/api/client"
	"pier/images/report"
	"pier/internal/model"
	"pier/test/kit/bubble"
	"pier/test/kit/harness"
	"pier/test/kit/image"
	"pier/test/kit/ociclient"
)

const (
	flawID = "CVE-2026-1001"
	flaw   = `{"vulnerability":{"id":"` + flawID + `","severity":"Critical"},"artifact":{"name":"zlib","version":"1"}}`

	grypeType = "application/vnd.grype.report+json"
	vexType   = "application/openvex+json"
	dismissal = `{"@context":"https://openvex.dev/ns/v0.2.0","statements":[
		{"vulnerability":{"name":"` + flawID + `"},"status":"not_affected"}]}`

	day = 24 * time.Hour
)

// account is a robot with clients for both APIs.
type account struct {
	*harness.Client
	api *client.Client
}

// addAccount creates a robot whose grants have the form RIGHT:PATTERN.
func (s *site) addAccount(creator *client.Client, name, namespace string, grants ...string) account {
	request := client.RobotRequest{Name: name, Namespace: namespace}
	for _, text := range grants {
		right, pattern, _ := strings.Cut(text, ":")
		request.Grants = append(request.Grants, client.Grant{Right: right, Pattern: pattern})
	}

	robot, err := client.AddRobot.Do(s.T.Context(), creator, request)
	s.Must(err)

	login := client.Login{Robot: name, Token: robot.Secret}
	return account{
		Client: s.node.As(ociclient.Basic(name, robot.Secret)),
		api:    client.New(client.Options{Server: s.node.URL(), Login: login, Dial: s.DialContext}),
	}
}

// gatedSite is a site where an administrator's policy requires a passing scan for the tags v* in prod/**.
type gatedSite struct {
	*site
	scanner, lead account
}

func startGatedSite(t *testing.T) gatedSite {
	s := startSite(t)
	g := gatedSite{
		site:    s,
		scanner: s.addAccount(s.operator, "scanner", "", "scan:**"),
		lead:    s.addAccount(s.operator, "lead", "", "owner:prod/**"),
	}

	g.setGate(client.Policy{ScannedTags: []string{"v*"}, FailOn: "critical"})
	return g
}

func (g gatedSite) setGate(policy client.Policy) {
	policy.Pattern = "prod/**"
	g.Must(client.SetPolicy.Run(g.T.Context(), g.operator, policy))
}

// withEditedManifest returns an image or attachment with a changed manifest. Pushing it sets no tag.
func withEditedManifest(img harness.Image, edit func(*image.Manifest)) harness.Image {
	var manifest image.Manifest
	if err := json.Unmarshal(img.Manifest, &manifest); err != nil {
		panic(err)
	}
	edit(&manifest)

	built := manifest.Build()
	img.Manifest = built.Body
	img.Digest = built.Digest
	img.Tag = built.Digest.String()
	return img
}

// newScanReport returns a report as `pier scan run` attaches it. fields are added to the top level of the document.
func newScanReport(img harness.Image, fields string, matches ...string) harness.Image {
	time.Sleep(time.Second)

	document := fmt.Appendf(nil, `{%s"descriptor":{"name":"grype"},"matches":[%s]}`, fields, strings.Join(matches, ","))
	return withEditedManifest(harness.NewAttachment(img, grypeType, document), func(m *image.Manifest) {
		m.Annotations[model.AnnotationScanRole] = model.ScanReport
		m.Annotations[model.AnnotationScanTool] = "grype"
	})
}

// pushAndScan pushes a new image, and has an account scan it.
func (g gatedSite) pushAndScan(scanner account, fields string, matches ...string) harness.Image {
	img := harness.NewImage("prod/app", "candidate", 10)
	g.Must(g.lead.Push(img))
	g.Must(scanner.Push(newScanReport(img, fields, matches...)))
	return img
}

// wantRelease gives an image a new release tag. refusal is a part of the expected error, or empty for success.
func (g gatedSite) wantRelease(img harness.Image, refusal string) {
	g.T.Helper()

	err := g.lead.Push(withRepoAndTag(img, img.Repo, fmt.Sprintf("v%x", image.RandomBytes(4))))
	if (err == nil) != (refusal == "") || !strings.Contains(fmt.Sprint(err), refusal) {
		g.T.Errorf("pushing a release tag = %v, want the refusal %q (empty for success)", err, refusal)
	}
}

func allowFlaw(pattern, lifetime string) client.AllowlistEntry {
	key := client.AllowlistKey{ID: flawID, Pattern: pattern}
	return client.AllowlistEntry{AllowlistKey: key, Reason: "never called", Expires: lifetime}
}

func TestGateNeedsAnIndependentScanner(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		g := startGatedSite(t)
		g.wantRelease(g.pushAndScan(g.scanner, ""), "")
		g.wantRelease(g.pushAndScan(g.scanner, "", flaw), flawID)

		invited := g.addAccount(g.operator, "invited", "", "pull:other")
		invitation := client.Grant{Subject: "invited", Right: "scan", Pattern: "prod/**"}
		g.Must(client.AddGrant.Run(t.Context(), g.lead.api, invitation))

		teams := g.addAccount(g.operator, "prod-scan", "prod", "scan:prod/**")
		pusher := g.addAccount(g.operator, "both", "", "scan:**", "push:**")

		for _, scanner := range []account{g.lead, invited, teams, pusher} {
			g.wantRelease(g.pushAndScan(scanner, ""), "the administrators' scanner")
		}

		// A gate that the team has set up itself trusts the team's scanner.
		g.Must(client.RemovePolicy.Run(t.Context(), g.operator, client.PolicyKey{Pattern: "prod/**"}))
		own := client.Policy{Pattern: "prod/**", ScannedTags: []string{"v*"}, FailOn: "high"}
		g.Must(client.SetPolicy.Run(t.Context(), g.lead.api, own))

		g.wantRelease(g.pushAndScan(teams, ""), "")
		g.wantRelease(g.pushAndScan(pusher, ""), "can't push")

		g.Must(client.AddAllowlistEntry.Run(t.Context(), g.lead.api, allowFlaw("prod/**", "1d")))
		g.wantRelease(g.pushAndScan(teams, "", flaw), "")
	})
}

func TestGateHonorsOnlyTrustedDismissals(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		g := startGatedSite(t)
		dismissedBy := func(author account) harness.Image {
			img := g.pushAndScan(g.scanner, "", flaw)
			g.Must(author.Push(harness.NewAttachment(img, vexType, []byte(dismissal))))
			return img
		}

		g.wantRelease(dismissedBy(g.addAccount(g.operator, "chief", "", "admin:**")), "")
		g.wantRelease(dismissedBy(g.lead), flawID)

		g.setGate(client.Policy{Trust: []string{"lead"}})
		g.wantRelease(dismissedBy(g.lead), "")

		img := g.pushAndScan(g.scanner, "", flaw)
		g.Must(client.AddAllowlistEntry.Run(t.Context(), g.lead.api, allowFlaw("prod/**", "1d")))
		g.wantRelease(img, flawID)

		g.Must(client.AddAllowlistEntry.Run(t.Context(), g.operator, allowFlaw("prod/app", "60s")))
		g.wantRelease(img, "")
		time.Sleep(time.Minute)
		g.wantRelease(img, flawID)
	})
}

func TestGateOptionsAdmitUnfixedUnknownAndOlderScans(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		g := startGatedSite(t)
		unfixed := g.pushAndScan(g.scanner, "", flaw)
		unsupported := g.pushAndScan(g.scanner, `"alertsByPackage":[{"alerts":[{"type":"distro-eol"}]}],`)
		g.wantRelease(unsupported, "--allow-unknown")

		g.setGate(client.Policy{Fixable: true, AllowUnknown: true})
		g.wantRelease(unfixed, "")
		g.wantRelease(unsupported, "")

		old := harness.NewImage("prod/app", "old", 10)
		g.wantRelease(old, "not scanned")
		g.Must(g.lead.Push(old))
		g.Must(g.scanner.Push(withEditedManifest(newScanReport(old, ""), func(m *image.Manifest) {
			m.Annotations[v1.AnnotationCreated] = time.Now().Add(-8 * day).Format(time.RFC3339)
		})))
		g.wantRelease(old, "out of date")

		g.setGate(client.Policy{MaxScanAge: "9d"})
		g.wantRelease(old, "")

		chart := withEditedManifest(harness.NewAttachment(old, report.ChartType, []byte("chart")), func(m *image.Manifest) {
			m.Subject = nil
			m.Config.MediaType = "application/vnd.cncf.helm.config.v1+json"
		})
		g.wantRelease(chart, "")
	})
}

func TestOwnerCannotGoBackToAnOlderScan(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		g := startGatedSite(t)
		img := g.pushAndScan(g.scanner, "")

		clean := newScanReport(img, "")
		g.Must(g.scanner.Push(clean))
		g.Must(g.lead.Push(withRepoAndTag(clean, img.Repo, "kept")))

		latest := newScanReport(img, "", flaw)
		g.Must(g.scanner.Push(latest))

		deletion := client.DeleteRequest{Repository: img.Repo, Digest: latest.Digest.String()}
		err := client.DeleteImages.Run(t.Context(), g.lead.api, deletion)
		if !strings.Contains(fmt.Sprint(err), "relies on") {
			t.Errorf("deleting the scanner's report as the owner = %v, want a refusal because the gate relies on it", err)
		}

		g.Must(client.DeleteImages.Run(t.Context(), g.operator, deletion))
		g.wantRelease(img, "recent, complete scan")
	})
}

func TestCleanReleaseCanBeRestoredAndRenamed(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		g := startGatedSite(t)
		d := g.pushAndScan(g.scanner, "").Digest.String()

		g.Must(client.DeleteImages.Run(t.Context(), g.lead.api, client.DeleteRequest{Repository: "prod/app", Digest: d}))
		release := client.SetTagsRequest{Repository: "prod/app", Digest: d, Tags: []string{"v1"}}
		g.Must(client.SetTags.Run(t.Context(), g.lead.api, release))

		rename := client.RepositoryRequest{Repository: "prod/app", To: "prod/api"}
		g.Must(client.RenameRepository.Run(t.Context(), g.lead.api, rename))
	})
}

func TestReportOfAnotherImageOpensNoGate(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		g := startGatedSite(t)
		g.setGate(client.Policy{ScannedTags: []string{"v*"}, FailOn: "critical", AllowUnknown: true})

		// Pier refuses such a report from a scanner, so the account attaches it while it may still push.
		img := harness.NewImage("prod/app", "candidate", 10)
		source := `"source":{"type":"image","target":{"imageID":"sha256:` + strings.Repeat("a", 64) + `"}},`
		both := g.addAccount(g.operator, "both", "", "scan:**", "push:**")
		g.Must(both.Push(newScanReport(img, source)))
		g.Must(client.RevokeGrant.Run(t.Context(), g.operator, client.Grant{Subject: "both", Right: "push", Pattern: "**"}))

		g.Must(g.lead.Push(img))
		g.wantRelease(img, "report is about another image")

		g.Must(g.scanner.Push(newScanReport(img, "")))
		g.wantRelease(img, "")
	})
}
