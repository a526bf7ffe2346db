package images_test

import (
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"

	"pier/api/client"
	"pier/cmd/pier/config"
	"pier/internal/model"
	"pier/internal/oci"
	"pier/test/kit/bubble"
	"pier/test/kit/harness"
	"pier/test/kit/image"
	"pier/test/kit/ociclient"
	"pier/test/kit/tier"
)

const grypeType = "application/vnd.grype.report+json"

// findingsSite is a cluster whose reports are written as short texts; see reportWith.
type findingsSite struct{ *harness.Cluster }

func testFindings(t *testing.T, nodes int, test func(*testing.T, findingsSite)) {
	bubble.Test(t, func(t *testing.T) { test(t, findingsSite{startIdle(t, nodes)}) })
}

// reportWith returns a unique Grype report with a finding for each word of the form ID:SEVERITY or ID:SEVERITY:PACKAGE.
func reportWith(findings string) []byte {
	matches := []string{}
	for word := range strings.FieldsSeq(findings) {
		parts := append(strings.Split(word, ":"), "openssl")
		matches = append(matches, fmt.Sprintf(`{"artifact":{"name":%q,"version":"3.0.1"},
			"vulnerability":{"id":%q,"severity":%q,"fix":{"versions":["3.0.2"]}}}`, parts[2], parts[0], parts[1]))
	}
	return fmt.Appendf(nil, `{"descriptor":{"name":"grype"},"run":"%x","matches":[%s]}`,
		image.RandomBytes(8), strings.Join(matches, ","))
}

// push pushes a new image, a moment after the previous change.
func (s findingsSite) push(name string) harness.Image {
	time.Sleep(time.Second)
	return pushNamed(s.Cluster, name)
}

// scan attaches a report to an image or to one of its platforms, as `pier scan run` does.
func (s findingsSite) scan(repo string, manifest []byte, findings string) {
	s.T.Helper()
	time.Sleep(time.Second)

	target := client.ScanTarget{
		Repository: repo, Digest: digest.FromBytes(manifest).String(),
		MediaType: oci.TypeOCIManifest, Size: int64(len(manifest)),
	}
	result := client.ScanResult{Tool: "grype", Role: model.ScanReport, MediaType: grypeType}
	result.Document = reportWith(findings)

	_, err := s.Leader().Control().AttachScanResult(s.T.Context(), target, result)
	s.Must(err)
}

func (s findingsSite) scanImage(img harness.Image, findings string) {
	s.T.Helper()
	s.scan(img.Repo, img.Manifest, findings)
}

func (s findingsSite) reportInUse(list string, names ...string) {
	_, err := client.SetInUse.Do(s.T.Context(), s.Leader().Control(), client.InUseRequest{Name: list, Images: names})
	s.Must(err)
}

func (s findingsSite) subscribe(name string, change func(*client.WebhookRequest)) *receiver {
	request := client.WebhookRequest{Name: name, Types: &[]string{client.EventVulnerable}}
	if change != nil {
		change(&request)
	}
	return addWebhook(s.Cluster, request)
}

func inFormat(format string) func(*client.WebhookRequest) {
	return func(r *client.WebhookRequest) { r.Format = &format }
}

// bodies returns the messages that the receiver has accepted since the last call, after the time that delivery takes.
func (r *receiver) bodies() []string {
	time.Sleep(10 * time.Second)

	r.mu.Lock()
	defer r.mu.Unlock()

	var bodies []string
	for _, a := range r.attempts {
		if a.accepted {
			bodies = append(bodies, string(a.body))
		}
	}
	r.attempts = nil
	return bodies
}

// chat is like bodies, but returns the texts of chat messages.
func (r *receiver) chat() []string {
	var texts []string
	for _, body := range r.bodies() {
		var message struct{ Text string }
		r.c.Must(json.Unmarshal([]byte(body), &message))
		texts = append(texts, message.Text)
	}
	return texts
}

// wantAnnounced compares the CloudEvents since the last call with lines of the form "TAGS PLATFORM PLACES: IDS".
func (r *receiver) wantAnnounced(what string, want ...string) {
	r.c.T.Helper()

	var got []string
	for _, body := range r.bodies() {
		var event struct{ Data client.Event }
		r.c.Must(json.Unmarshal([]byte(body), &event))
		f := event.Data.Findings

		line := strings.Fields(strings.Join(f.Tags, ",") + " " + f.Platform + " " + strings.Join(f.InUse, ",") + " :")
		for _, finding := range f.Worst {
			line = append(line, finding.ID)
		}
		got = append(got, strings.Join(line, " "))
	}

	if !slices.Equal(got, want) {
		r.c.T.Errorf("after %s, the webhook %s announced %q, want %q", what, r.name, got, want)
	}
}

func wantParts(t *testing.T, what string, messages []string, parts ...string) {
	t.Helper()
	if len(messages) != 1 {
		t.Fatalf("%s has the messages %q, want exactly one", what, messages)
	}

	for _, part := range parts {
		if !strings.Contains(messages[0], part) {
			t.Errorf("%s lacks %s in its message:\n%s", what, part, messages[0])
		}
	}
}

// Harbor's users have reported empty payloads of rescans (goharbor/harbor#22212), results that weren't final (#14585),
// and payloads without the tag (#13464) or the vulnerabilities (#19191).
func TestRescanAnnouncesTheWholeResultInEveryFormat(t *testing.T) {
	testFindings(t, 1, func(t *testing.T, s findingsSite) {
		img := s.push("prod/api:v1")
		s.Must(s.Leader().PushManifests(harness.Image{Repo: img.Repo, Tag: "latest", Manifest: img.Manifest}))
		s.reportInUse("seoul", "prod/api:v1")
		s.scanImage(img, "CVE-1:Low CVE-2:Medium")

		cloud := s.subscribe("cloud", nil)
		harbor := s.subscribe("harbor", inFormat("harbor"))
		chat := s.subscribe("chat", inFormat("slack"))
		s.scanImage(img, "CVE-1:Low CVE-2:High CVE-3:Critical")

		page := "https://registry.lan/-/r/prod/api@" + img.Digest.String()
		details := []string{
			page, `"tags":["latest","v1"]`, `"in_use":["seoul"]`, `"new":{"critical":1,"high":1}`,
			`"total":{"critical":1,"high":1,"low":1}`, `"id":"CVE-2","severity":"high","previous_severity":"medium"`,
			`"id":"CVE-3","severity":"critical","package":"openssl","version":"3.0.1","fixed":"3.0.2"`,
		}

		wantParts(t, "CloudEvents", cloud.bodies(),
			append(details, `"type":"pier.image.vulnerable"`, `"subject":"prod/api:latest"`)...)
		wantParts(t, "Harbor's format", harbor.bodies(),
			append(details, `"type":"SCANNING_COMPLETED"`, `"tag":"latest"`, `"scan_status":"Success"`,
				`"severity":"Critical"`, `"summary":{"Critical":1,"High":1,"Low":1}`)...)
		wantParts(t, "the chat", chat.chat(), page, "registry.lan/prod/api:latest (also tagged v1)", "1 critical, 1 high",
			"`CVE-3` (critical) in `openssl 3.0.1`, fixed in `3.0.2`", "`CVE-2` (high, was medium)", "In use in seoul")

		resp, _, err := s.Leader().Want(http.StatusOK, http.MethodGet, strings.TrimPrefix(page, "https://registry.lan"), nil)
		if err != nil || !strings.Contains(string(resp), "CVE-3") {
			t.Errorf("the page in the message = %v, want the image's page with its findings", err)
		}
	})
}

func TestOnlyNewOrWorseFindingsAreAnnounced(t *testing.T) {
	testFindings(t, 1, func(t *testing.T, s findingsSite) {
		r := s.subscribe("all", nil)
		img := s.push("prod/api:v1")

		for _, step := range []struct{ what, findings, want string }{
			{"a clean scan", "", ""},
			{"a new finding", "CVE-1:High", "v1 : CVE-1"},
			{"an unchanged rescan", "CVE-1:High", ""},
			{"a lower rating", "CVE-1:Low", ""},
			{"a higher rating", "CVE-1:Critical", "v1 : CVE-1"},
			{"a second finding", "CVE-1:Critical CVE-2:Low", "v1 : CVE-2"},
			{"another affected package", "CVE-1:Critical CVE-1:Critical:libssl CVE-2:Low", "v1 : CVE-1"},
			{"a withdrawn finding", "CVE-2:Low", ""},
			{"seven findings", "A:Low B:Low C:Low D:Low E:Low F:High F:High:libssl", "v1 : F A B C D"},
		} {
			s.scanImage(img, step.findings)
			r.wantAnnounced(step.what, slices.DeleteFunc([]string{step.want}, func(s string) bool { return s == "" })...)
		}

		audit, err := client.ReadAudit.Do(t.Context(), s.Leader().Control(), client.AuditRequest{})
		s.Must(err)
		isTagPush := func(line client.AuditLine) bool { return line.Reference == "v1" && line.Action == "PUT manifest" }
		if pushes := len(audit.Lines) - len(slices.DeleteFunc(audit.Lines, isTagPush)); pushes != 1 {
			t.Errorf("the audit log has %d pushes of the tag, want 1", pushes)
		}
	})
}

// Harbor's users have asked for the filter by severity (goharbor/harbor#18533).
func TestFindingsAreFilteredBySeverityUseAndTag(t *testing.T) {
	testFindings(t, 1, func(t *testing.T, s findingsSite) {
		high := addWebhook(s.Cluster, client.WebhookRequest{Name: "high", Severity: new("High")})
		running := s.subscribe("running", func(r *client.WebhookRequest) { r.InUse = new(true) })
		releases := s.subscribe("releases", func(r *client.WebhookRequest) { r.Tags = &[]string{"v*"} })
		pushes := addWebhook(s.Cluster, client.WebhookRequest{Name: "pushes"})

		replaced := s.push("app:main")
		current := s.push("app:main")
		release := s.push("app:a")
		s.Must(s.Leader().PushManifests(harness.Image{Repo: "app", Tag: "v2", Manifest: release.Manifest}))
		s.reportInUse("prod", "app@"+replaced.Digest.String())

		s.scanImage(replaced, "CVE-1:Medium")
		s.scanImage(current, "CVE-2:High CVE-3:Medium")
		s.scanImage(release, "CVE-4:Low")

		high.wantAnnounced("three scans", "main : CVE-2")
		running.wantAnnounced("three scans", "prod : CVE-1")
		releases.wantAnnounced("three scans", "a,v2 : CVE-4")
		pushes.awaitSubjects("app:main app:main app:a app:v2")

		// An event names only ten tags, and the release's tag sorts last.
		for i := range 10 {
			s.Must(s.Leader().PushManifests(harness.Image{Repo: "app", Tag: fmt.Sprint("b", i), Manifest: release.Manifest}))
		}
		s.scanImage(release, "CVE-5:Low")
		wantParts(t, "the webhook for releases", releases.bodies(), "CVE-5", `"more_tags":true`)
	})
}

func TestSettingsForFindingsAreAppliedOrRefused(t *testing.T) {
	testFindings(t, 1, func(t *testing.T, s findingsSite) {
		r := addWebhook(s.Cluster, client.WebhookRequest{Name: "a", Severity: new("high"), InUse: new(true)})
		set := func(request client.WebhookRequest) error {
			request.Name = "a"
			return client.SetWebhook.Run(t.Context(), s.Leader().Control(), request)
		}

		result, err := client.TestWebhook.Do(t.Context(), s.Leader().Control(), client.WebhookTestRequest{Name: "a"})
		s.Must(err)
		r.wantAnnounced(fmt.Sprint("a test with the result ", result), "test : ONLY-A-TEST")

		pushes := &[]string{"image.pushed"}
		for _, request := range []client.WebhookRequest{
			{Severity: new("grave")}, {Types: pushes, Severity: new("high")}, {Types: pushes, InUse: new(true)},
		} {
			if err := set(request); err == nil {
				t.Errorf("the change %+v succeeded, want a refusal", request)
			}
		}

		s.Must(set(client.WebhookRequest{Types: pushes}))
		if got := r.state(); got.Severity != "" || got.InUse {
			t.Errorf("a webhook that no longer wants findings = %+v, want no settings for them", got)
		}
	})
}

// Harbor sends identical messages for the platforms of one image (goharbor/harbor#14280).
func TestPlatformsAreNamedAndShareAChatMessage(t *testing.T) {
	testFindings(t, 1, func(t *testing.T, s findingsSite) {
		cloud := s.subscribe("cloud", nil)
		chat := s.subscribe("chat", inFormat("slack"))

		time.Sleep(time.Second)
		img := harness.NewMultiPlatformImage("app", "v1", 10)
		s.Must(s.Leader().Push(img))

		var index v1.Index
		s.Must(json.Unmarshal(img.Manifest, &index))
		s.reportInUse("edge", "app@"+index.Manifests[1].Digest.String())
		for _, entry := range index.Manifests {
			s.scan("app", img.Platforms[entry.Digest], "CVE-1:High")
		}

		cloud.wantAnnounced("the scans of two platforms", "v1 linux/amd64 edge : CVE-1", "v1 linux/arm64 edge : CVE-1")
		wantParts(t, "the chat", chat.chat(), "app:v1 (`linux/amd64, linux/arm64`) has", img.Digest.String())
	})
}

// An event about the untagged build would be hidden from those who may only pull, and its choice would reveal the use.
func TestEventAboutASharedPlatformNamesATaggedBuild(t *testing.T) {
	testFindings(t, 1, func(t *testing.T, s findingsSite) {
		r := s.subscribe("all", nil)
		time.Sleep(time.Second)

		platform := harness.NewImage("app", "", 10)
		running, _ := harness.NewAttestedImage("v1", false, platform)
		rebuilt, _ := harness.NewAttestedImage("v1", false, platform)
		s.Must(s.Leader().Push(running))
		s.Must(s.Leader().Push(rebuilt))
		s.reportInUse("prod", "app@"+running.Digest.String())

		s.scanImage(platform, "CVE-1:High")
		wantParts(t, "the webhook", r.bodies(), `"tag":"v1","digest":"`+rebuilt.Digest.String(), `"in_use":["prod"]`)
	})
}

func TestDismissedFindingsAreNotAnnounced(t *testing.T) {
	testFindings(t, 1, func(t *testing.T, s findingsSite) {
		r := s.subscribe("all", nil)
		dismiss := func(img harness.Image, id string) {
			vex := fmt.Appendf(nil, `{"@context":"https://openvex.dev/ns/v0.2.0","@id":%[1]q,"statements":[
				{"vulnerability":{"name":%[1]q},"status":"not_affected"}]}`, id)
			s.Must(s.Leader().Push(harness.NewAttachment(img, "application/openvex+json", vex)))
		}

		img := s.push("app:v1")
		entry := client.AllowlistEntry{
			Reason:       "never called",
			Expires:      "90d",
			AllowlistKey: client.AllowlistKey{ID: "CVE-1", Pattern: "app"},
		}
		s.Must(client.AddAllowlistEntry.Run(t.Context(), s.Leader().Control(), entry))
		dismiss(img, "CVE-2")

		s.scanImage(img, "CVE-1:Critical CVE-2:Critical")
		r.wantAnnounced("two dismissed findings")
		s.scanImage(img, "CVE-1:Critical CVE-2:Critical CVE-3:Low")
		wantParts(t, "the webhook", r.bodies(), `"new":{"low":1},"total":{"low":1}`)

		// Two builds share a platform, and only one of them has a statement.
		platform := harness.NewImage("app", "", 10)
		for _, tag := range []string{"open", "dismissed"} {
			build, _ := harness.NewAttestedImage(tag, false, platform)
			s.Must(s.Leader().Push(build))
			if tag == "dismissed" {
				dismiss(build, "CVE-4")
			}
		}
		s.scanImage(platform, "CVE-4:High")
		r.wantAnnounced("the scan of a shared platform", "open linux/amd64 : CVE-4")
	})
}

func TestFirstScanIsAnnouncedOnlyForAnImageThatIsNewerThanTheSubscription(t *testing.T) {
	testFindings(t, 1, func(t *testing.T, s findingsSite) {
		r := addWebhook(s.Cluster, client.WebhookRequest{Name: "a", Types: &[]string{"tag.deleted"}})
		old := s.push("app:old")
		request := client.WebhookRequest{Name: "a", Types: &[]string{client.EventVulnerable}}
		s.Must(client.SetWebhook.Run(t.Context(), s.Leader().Control(), request))

		imported := harness.NewImage("app", "", 10)
		imported.Tag = imported.Digest.String()
		s.Must(s.Leader().Push(imported))
		s.Must(s.Leader().Control().PushManifest(t.Context(), "app", model.ManifestPush{
			MediaType: oci.TypeOCIManifest, Body: imported.Manifest, Digest: imported.Digest,
			Tag: "imported", Pushed: time.Now().Add(-time.Hour),
		}))

		pinned := harness.NewImage("app", "", 10)
		pinned.Tag = pinned.Digest.String()
		s.Must(s.Leader().Push(pinned))
		s.Must(s.Leader().Control().PushManifest(t.Context(), "app", model.ManifestPush{
			MediaType: oci.TypeOCIManifest, Body: pinned.Manifest, Digest: pinned.Digest, Keep: true,
		}))

		recent := s.push("app:recent")
		request.Severity = new("low")
		s.Must(client.SetWebhook.Run(t.Context(), s.Leader().Control(), request))

		for _, img := range []harness.Image{old, imported, pinned, recent} {
			s.scanImage(img, "CVE-1:Critical")
		}
		r.wantAnnounced("four first scans", "recent : CVE-1")

		s.scanImage(old, "CVE-1:Critical CVE-2:Low")
		r.wantAnnounced("the second scan of an old image", "old : CVE-2")
	})
}

func TestCopiedAndRestoredReportsAnnounceNothing(t *testing.T) {
	testFindings(t, 1, func(t *testing.T, s findingsSite) {
		r := s.subscribe("all", nil)
		img := s.push("app:v1")
		api := s.Leader().Control()

		copyReport := func(findings string) {
			copied := harness.NewAttachment(img, grypeType, reportWith(findings))
			s.Must(s.Leader().Push(harness.Image{Repo: "app", Tag: "blobs", Blobs: copied.Blobs, Manifest: img.Manifest}))
			s.Must(api.PushManifest(t.Context(), "app", model.ManifestPush{
				MediaType: oci.TypeOCIManifest, Body: copied.Manifest, Digest: copied.Digest, Copy: true,
			}))
		}

		copyReport("CVE-1:Critical")
		s.scanImage(img, "CVE-1:Critical")
		r.wantAnnounced("a copied report and an unchanged scan")

		copyReport("CVE-2:Critical")
		s.scanImage(img, "CVE-1:Critical CVE-2:Critical")
		r.wantAnnounced("a scan that confirms what only a copy had", "blobs,v1 : CVE-2")

		s.Must(client.DeleteRepository.Run(t.Context(), api, client.RepositoryName{Repository: "app"}))
		s.Must(client.RestoreRepository.Run(t.Context(), api, client.RepositoryRequest{Repository: "app"}))
		s.scanImage(img, "CVE-1:Critical CVE-2:Critical")
		r.wantAnnounced("a restore from the trash and an unchanged scan")
	})
}

func TestReportsFromORASAndCosignAreAnnouncedToo(t *testing.T) {
	testFindings(t, 1, func(t *testing.T, s findingsSite) {
		r := s.subscribe("all", nil)

		img := s.push("app:oras")
		s.Must(s.Leader().Push(harness.NewAttachment(img, grypeType, reportWith("CVE-1:High"))))
		s.Must(s.Leader().Push(harness.NewAttachment(img, grypeType, reportWith("CVE-1:High"))))
		s.Must(s.Leader().Push(harness.NewAttachment(img, grypeType, []byte("no JSON"))))
		r.wantAnnounced("three attached reports", "oras : CVE-1")

		// Cosign 2 appends each attestation to one manifest, so the replaced ones are pushed again.
		img = s.push("app:cosign")
		config := image.RandomConfig()
		var layers []image.Blob
		for _, findings := range []string{"CVE-2:High", "", "CVE-3:High"} {
			layer := image.NewBlob("application/vnd.dsse.envelope.v1+json", reportWith(findings))
			layers = append(layers, layer)

			manifest := image.Manifest{Config: config.Descriptor, Layers: image.Descriptors(layers...)}.Build()
			tag := "sha256-" + img.Digest.Encoded() + ".att"
			blobs := image.ByDigest(config, layer)
			s.Must(s.Leader().Push(harness.Image{Repo: "app", Tag: tag, Blobs: blobs, Manifest: manifest.Body}))
		}
		r.wantAnnounced("three attestations", "cosign : CVE-2", "cosign : CVE-3")
	})
}

func TestOneVulnerabilityInManyImagesSendsFewChatMessages(t *testing.T) {
	testFindings(t, 1, func(t *testing.T, s findingsSite) {
		var images []harness.Image
		for i := range tier.Pick(40, 500) {
			images = append(images, harness.NewImage("app", fmt.Sprint(i), 10))
			s.Must(s.Leader().Push(images[i]))
			s.scanImage(images[i], "")
		}
		s.reportInUse("prod", "app:30")

		chat := s.subscribe("chat", func(r *client.WebhookRequest) {
			r.Format = new("slack")
			r.Types = &[]string{"all"}
		})
		cloud := s.subscribe("cloud", nil)

		var messages []string
		for i, img := range images {
			// The scanner is slow, so a fixed delay of a few seconds would combine nothing.
			s.scanImage(img, "CVE-1:Critical")
			messages = append(messages, chat.chat()...)

			if i == 32 && !strings.Contains(strings.Join(messages, "\n"), "In use in prod") {
				t.Errorf("the chat has %q, want the first image in use within half a minute", messages)
			}
		}

		metrics, _, err := s.Leader().Want(http.StatusOK, http.MethodGet, "/metrics", nil)
		s.Must(err)
		hasLag := !strings.Contains(string(metrics), `pier_webhook_lag_seconds{webhook="chat"} 0`+"\n")
		if hasLag || chat.state().Waiting == 0 {
			t.Errorf("a chat with held events = %+v, want waiting events, but no lag in the metrics", chat.state())
		}

		s.scanImage(images[0], "CVE-1:Critical CVE-2:Critical")
		time.Sleep(20 * time.Second)
		news := chat.chat()
		if !strings.Contains(strings.Join(news, "\n"), "CVE-2") {
			t.Errorf("the chat got %q, want another vulnerability within half a minute", news)
		}
		messages = append(messages, news...)

		announced := 0
		for _, text := range messages {
			count := 1
			_, _ = fmt.Sscanf(text, "%d images", &count) // A message about one image has no such line.
			announced += count
		}
		if len(messages) > 14 || announced != len(images)+1 {
			t.Errorf("the chat got %d messages about %d images, want at most 14 about %d",
				len(messages), announced, len(images)+1)
		}
		if got := len(cloud.bodies()); got != len(images)+1 {
			t.Errorf("the CloudEvents receiver got %d events, want all %d", got, len(images)+1)
		}
	})
}

func TestNewsInEveryImageDoesNotFloodAChatEither(t *testing.T) {
	tier.Full(t)

	testFindings(t, 1, func(t *testing.T, s findingsSite) {
		chat := s.subscribe("chat", inFormat("slack"))

		const images = 60
		for i := range images {
			s.scanImage(s.push(fmt.Sprint("app:", i)), fmt.Sprintf("CVE-%d:Critical", i))
			time.Sleep(4 * time.Second)
		}

		time.Sleep(time.Minute)
		messages := chat.chat()
		if named := strings.Count(strings.Join(messages, "\n"), "• "); len(messages) > images/3 || named != images {
			t.Errorf("the chat got %d messages with %d findings, want at most %d with all %d",
				len(messages), named, images/3, images)
		}
	})
}

func TestHeldFindingsSurviveTheLeaderAndStayInOrder(t *testing.T) {
	testFindings(t, 3, func(t *testing.T, s findingsSite) {
		chat := s.subscribe("chat", func(r *client.WebhookRequest) {
			r.Format = new("slack")
			r.Types = &[]string{"image.pushed", client.EventVulnerable}
			r.Tags = &[]string{"v*"}
		})

		images := map[string]harness.Image{}
		for _, repo := range []string{"a", "b", "c", "d"} {
			images[repo] = s.push(repo + ":v1")
		}
		s.scanImage(images["a"], "CVE-1:High")
		time.Sleep(time.Minute)
		chat.bodies()

		s.scanImage(images["b"], "CVE-1:High")
		if held := chat.chat(); len(held) > 0 {
			t.Fatalf("the chat got %q at once, want a known vulnerability to wait", held)
		}

		s.Leader().Kill()
		s.Within(time.Minute, "the next leader sends the held event", func() bool { return len(chat.all()) > 0 })
		wantParts(t, "the chat after the election", chat.chat(), "b:v1 has new findings")

		time.Sleep(time.Minute)
		for _, repo := range slices.Sorted(maps.Keys(images))[2:] {
			s.scanImage(images[repo], "CVE-1:High")
		}
		s.push("e:v1")

		got := chat.chat()
		if len(got) != 2 || !strings.HasPrefix(got[0], "2 images") || !strings.Contains(got[1], "pushed registry.lan/e:v1") {
			t.Errorf("the chat got %q, want the held findings, and then the push without a delay", got)
		}
	})
}

func TestEventsAboutFindingsShowOnlyWhatTheReaderMayKnow(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		site := startScanSite(t)
		reader := site.addRobot("reader", "pull")
		grant := client.Grant{Subject: "anonymous", Right: "pull", Pattern: "team/**"}
		site.Must(client.AddGrant.Run(t.Context(), site.node.Control(), grant))

		s := findingsSite{site.Cluster}
		untagged := site.app
		current := harness.NewImage("team/app", "1", 10)
		s.Must(site.node.As(ociclient.Basic("root", "a long password")).Push(current))
		s.reportInUse("seoul", "team/app:1")
		s.scanImage(untagged, "CVE-1:High")
		s.scanImage(current, "CVE-2:High")

		body, _, err := site.node.Want(http.StatusOK, http.MethodGet, "/token?scope=registry:catalog:*", nil)
		s.Must(err)
		var anonymous struct{ Token string }
		s.Must(json.Unmarshal(body, &anonymous))

		for name, c := range map[string]struct {
			reader *harness.Client
			want   string
		}{
			"a pusher":   {site.ci.Client, "CVE-1 [] CVE-2 [seoul] "},
			"a reader":   {reader.Client, "CVE-2 [seoul] "},
			"a stranger": {site.node.As("Bearer " + anonymous.Token), "CVE-2 [] "},
		} {
			body, _, err := c.reader.Want(http.StatusOK, http.MethodGet, client.Prefix+"/events?type=image.vulnerable", nil)
			s.Must(err)
			var page client.Events
			s.Must(json.Unmarshal(body, &page))

			got := ""
			for _, event := range page.Events {
				got += fmt.Sprint(event.Findings.Worst[0].ID, " ", event.Findings.InUse, " ")
			}
			if got != c.want {
				t.Errorf("the findings and places that %s sees = %q, want %q", name, got, c.want)
			}
		}
	})
}

func TestFirstFixOfAKnownFindingIsAnnounced(t *testing.T) {
	testFindings(t, 1, func(t *testing.T, s findingsSite) {
		r, chat := s.subscribe("all", nil), s.subscribe("chat", inFormat("slack"))
		img := s.push("prod/api:v1")
		scan := func(fixes string) {
			time.Sleep(time.Minute)
			document := strings.ReplaceAll(string(reportWith("CVE-1:Critical")), `"3.0.2"`, fixes)
			s.Must(s.Leader().Push(harness.NewAttachment(img, grypeType, []byte(document))))
		}

		scan("")
		r.wantAnnounced("a finding without a fix", "v1 : CVE-1")
		wantParts(t, "the chat", chat.chat(), "has new findings: 1 critical")

		// The chat has known the finding for a while, but mustn't hold the fix back like a repetition.
		scan(`"3.0.2"`)
		wantParts(t, "the first fix", r.bodies(), `"fixed":"3.0.2","newly_fixable":true`)
		wantParts(t, "the chat", chat.chat(), "`CVE-1` (critical) in `openssl 3.0.1`, now fixed in `3.0.2`")

		scan(`"3.0.2","3.1.1"`)
		r.wantAnnounced("a second fixed version")
	})
}

// teamsSite has a webhook for the administrators, one for the team pay, and one for the team pay/eu within it.
type teamsSite struct {
	findingsSite
	administrators, outer, inner *receiver
	owner                        string // the credentials of a robot that owns pay
}

func withTeams(s findingsSite) teamsSite {
	ctx, control := s.T.Context(), s.Leader().Control()

	hosts := []string{(&url.URL{Host: s.Net.Address()}).Hostname()}
	s.Must(client.SetOwnerLimits.Run(ctx, control, client.OwnerLimitsChange{AllowHosts: hosts}))
	s.Must(client.AddUser.Run(ctx, control, client.UserRequest{Name: "root", Password: "a long password"}))
	s.Must(client.AddGrant.Run(ctx, control, client.Grant{Subject: "anonymous", Right: "push", Pattern: "**"}))

	owned := []client.Grant{{Right: "owner", Pattern: "pay/**"}, {Right: "owner", Pattern: "pay/eu/**"}}
	lead, err := client.AddRobot.Do(ctx, control, client.RobotRequest{Name: "lead", Grants: owned})
	s.Must(err)

	return teamsSite{
		findingsSite:   s,
		administrators: s.subscribe("security", nil),
		outer:          s.subscribe("pay-all", func(r *client.WebhookRequest) { r.Namespace = "pay" }),
		inner:          s.subscribe("pay-eu-all", func(r *client.WebhookRequest) { r.Namespace = "pay/eu" }),
		owner:          ociclient.Basic("lead", lead.Secret),
	}
}

func (s findingsSite) allow(id, namespace, lifetime string) {
	key := client.AllowlistKey{ID: id, Pattern: "pay/eu/**", Namespace: namespace}
	entry := client.AllowlistEntry{AllowlistKey: key, Reason: "later", Expires: lifetime}
	s.Must(client.AddAllowlistEntry.Run(s.T.Context(), s.Leader().Control(), entry))
}

func TestTeamDismissesFindingsOnlyForItsOwnWebhooks(t *testing.T) {
	testFindings(t, 1, func(t *testing.T, site findingsSite) {
		s := withTeams(site)
		s.allow("CVE-1", "", "90d")
		s.allow("CVE-2", "pay", "90d")
		s.allow("CVE-3", "pay/eu", "90d")

		img := s.push("pay/eu/api:v1")
		vex := `{"@context":"https://openvex.dev/ns/v0.2.0","statements":[
			{"vulnerability":{"name":"CVE-4"},"status":"not_affected"}]}`
		s.Must(s.Leader().As(s.owner).Push(harness.NewAttachment(img, "application/openvex+json", []byte(vex))))

		s.scanImage(img, "CVE-1:High CVE-2:High CVE-3:High CVE-4:High")
		s.administrators.wantAnnounced("four dismissed findings", "v1 : CVE-2 CVE-3 CVE-4")
		s.outer.wantAnnounced("four dismissed findings", "v1 : CVE-3")
		s.inner.wantAnnounced("four dismissed findings")
	})
}

func TestStatementSilencesTheAdministratorsOnlyIfAllTheirGatesTrustIt(t *testing.T) {
	testFindings(t, 1, func(t *testing.T, site findingsSite) {
		s := withTeams(site)
		vex := `{"@context":"https://openvex.dev/ns/v0.2.0","statements":[
			{"vulnerability":{"name":"CVE-1"},"status":"not_affected"}]}`

		scanUnder := func(gate client.Policy, image string) {
			gate.ScannedTags, gate.FailOn = []string{"release"}, "high"
			s.Must(client.SetPolicy.Run(t.Context(), s.Leader().Control(), gate))

			img := s.push(image)
			s.Must(s.Leader().As(s.owner).Push(harness.NewAttachment(img, "application/openvex+json", []byte(vex))))
			s.scanImage(img, "CVE-1:High")
		}

		scanUnder(client.Policy{Pattern: "pay/**", Trust: []string{"lead"}}, "pay/api:v1")
		s.administrators.wantAnnounced("a statement that the only gate trusts")

		scanUnder(client.Policy{Pattern: "**"}, "pay/web:v2")
		s.administrators.wantAnnounced("a statement that one of two gates trusts", "v2 : CVE-1")
	})
}

func TestFindingIsAnnouncedWhenItsAllowlistEntryHasExpired(t *testing.T) {
	testFindings(t, 1, func(t *testing.T, site findingsSite) {
		s := withTeams(site)
		s.allow("CVE-1", "pay", "1h")
		img := s.push("pay/eu/api:v1")

		s.scanImage(img, "CVE-1:High")
		s.administrators.wantAnnounced("the first scan", "v1 : CVE-1")
		s.outer.wantAnnounced("the first scan")

		time.Sleep(time.Hour)
		s.scanImage(img, "CVE-1:High")
		s.administrators.wantAnnounced("the end of the team's entry")
		s.outer.wantAnnounced("the end of the team's entry", "v1 : CVE-1")

		s.scanImage(img, "CVE-1:High")
		s.outer.wantAnnounced("another scan")

		request := client.EventsRequest{Types: client.EventVulnerable}
		page, err := client.ListEvents.Do(t.Context(), s.Leader().Control(), request)
		if err != nil || len(page.Events) != 1 {
			t.Errorf("the API lists the events %+v (error %v), want only the one for the administrators", page.Events, err)
		}
	})
}

func TestFindingInAPulledBuildIsAnnounced(t *testing.T) {
	testFindings(t, 1, func(t *testing.T, s findingsSite) {
		r := s.subscribe("all", nil)
		time.Sleep(time.Second)

		// Both builds share a platform, and only the current one has a statement.
		platform := harness.NewImage("app", "", 10)
		replaced, _ := harness.NewAttestedImage("latest", false, platform)
		current, _ := harness.NewAttestedImage("latest", false, platform)
		s.Must(s.Leader().Push(replaced))
		s.Must(s.Leader().Pull(replaced))
		s.Must(s.Leader().Push(current))
		s.Must(s.Leader().Images().Leases.ReportPulls(t.Context()))

		vex := `{"@context":"https://openvex.dev/ns/v0.2.0","statements":[
			{"vulnerability":{"name":"CVE-1"},"status":"not_affected"}]}`
		s.Must(s.Leader().Push(harness.NewAttachment(current, "application/openvex+json", []byte(vex))))

		s.scanImage(platform, "CVE-1:High")
		wantParts(t, "the webhook", r.bodies(), `"digest":"`+replaced.Digest.String(), "CVE-1")
	})
}

func TestTeamsHearWhatTheAdministratorsHearUntilTheUpgradeIsFinalized(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		previous := func(x *harness.Node, _ *config.Config) { x.Level = 5 }
		s := withTeams(findingsSite{harness.StartConfigured(t, 1, previous)})
		s.allow("CVE-1", "pay", "90d")

		s.scanImage(s.push("pay/eu/api:v1"), "CVE-1:High")
		s.administrators.wantAnnounced("a finding on the team's allowlist", "v1 : CVE-1")
		s.outer.wantAnnounced("a finding on the team's allowlist", "v1 : CVE-1")
	})
}
