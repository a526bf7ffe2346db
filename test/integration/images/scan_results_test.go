package images_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"

	"pier/api/client"
	"pier/fsm"
	"pier/internal/model"
	"pier/test/kit/bubble"
	"pier/test/kit/harness"
	"pier/test/kit/ociclient"
	"pier/test/kit/tier"
)

func TestOnlyANewerReportRemovesAReport(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s := startScanSite(t)
		attach := func(role, annotation, value string) digest.Digest {
			d, err := s.scanner.api.AttachScanResult(t.Context(), s.target(s.scanner, "grype"), client.ScanResult{
				Tool: "grype", Role: role, MediaType: cycloneDXType, Document: []byte(smallSBOM),
				Annotations: map[string]string{annotation: value},
			})
			s.Must(err)
			return d
		}

		postdated := attach(model.ScanReport, v1.AnnotationCreated, "2999-01-01T00:00:00Z")
		disguised := attach(model.ScanFailure, model.AnnotationScanRole, model.ScanReport)
		older := attach(model.ScanReport, v1.AnnotationCreated, "1999-01-01T00:00:00Z")
		s.wantReferrers(postdated, disguised, older)

		time.Sleep(time.Second)
		s.wantReferrers(s.mustAttach(s.scanner, "grype", model.ScanReport))
	})
}

func TestFullQuotaAdmitsScanResults(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s := startScanSite(t)
		s.propose(fsm.PutPolicy{Policy: fsm.Policy{Pattern: "team/**", Quota: 1}})
		s.mustAttach(s.scanner, "grype", model.ScanReport)
		if s.ci.Push(harness.NewReport(s.app)) == nil {
			t.Error("an ordinary push succeeded above the quota, want only scan results to be admitted")
		}
	})
}

func TestOnlyAFewFailureRecordsMayExceedTheScanAllowance(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		s := startScanSite(t)
		s.Must(s.ci.Push(harness.NewAttachment(s.app, "text/plain", make([]byte, 33<<20))))
		s.propose(fsm.PutPolicy{Policy: fsm.Policy{Pattern: "team/**", Quota: 1}})

		wantRefusal := func(account scanAccount, role string) {
			if _, err := s.attach(account, "grype", role); !strings.Contains(fmt.Sprint(err), "quota") {
				t.Errorf("attaching a %s beyond the scan allowance = %v, want a quota error", role, err)
			}
		}
		wantRefusal(s.scanner, model.ScanReport)

		deleted := s.mustAttach(s.ci, "one", model.ScanFailure)
		s.propose(fsm.DeleteManifest{Repo: "team/app", Digest: deleted})
		if _, err := s.node.State().IntactManifest(deleted); err == nil {
			t.Error("a deleted failure record that was exempt from the quota is in the trash, want it removed at once")
		}

		s.mustAttach(s.ci, "one", model.ScanFailure)
		s.mustAttach(s.ci, "two", model.ScanFailure)
		wantRefusal(s.ci, model.ScanFailure)
		s.mustAttach(s.scanner, "grype", model.ScanFailure)
	})
}

func TestUnchangedScanAddsNoEvent(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s := startScanSite(t)
		const finding = `{"vulnerability":{"id":"CVE-2026-1"},"artifact":{"name":"a"}}`

		for i, step := range []struct {
			role, matches string
			events        int
		}{
			{model.ScanReport, "", 1}, {model.ScanReport, "", 0}, {model.ScanReport, finding, 2},
			{model.ScanFailure, "", 1}, {model.ScanReport, finding, 1}, {model.ScanReport, finding, 0},
		} {
			time.Sleep(time.Second)
			before, _, _ := s.node.State().Events(0, 100)
			stamp, _ := s.node.State().ImageStamp("team/app", s.app.Digest)

			_, err := s.scanner.api.AttachScanResult(t.Context(), s.target(s.scanner, "grype"), client.ScanResult{
				Tool: "grype", Role: step.role, MediaType: "application/vnd.grype.report+json",
				Document: fmt.Appendf(nil, `{"matches":[%s],"descriptor":{"name":"grype"},"run":%d}`, step.matches, i),
			})
			s.Must(err)

			after, _, _ := s.node.State().Events(0, 100)
			newStamp, _ := s.node.State().ImageStamp("team/app", s.app.Digest)
			if len(after)-len(before) != step.events || newStamp == stamp {
				t.Errorf("scan %d added %d events, and the image's stamp changed = %t, want %d and true",
					i, len(after)-len(before), newStamp != stamp, step.events)
			}
		}
	})
}

func TestSearchCoversVisibleAliases(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		s := startScanSite(t)
		root := s.node.As(ociclient.Basic("root", "a long password"))
		for repo, ids := range map[string][2]string{
			"team/both":     {"GHSA-a-a", `{"id":"CVE-2026-1001"}`},
			"team/cve":      {"CVE-2026-1001"},
			"team/ghsa":     {"GHSA-a-a"},
			"team/advisory": {"ALAS-1-1", `{"id":"CVE-2026-1001"},{"id":"CVE-2026-1002"}`},
			"team/other":    {"CVE-2026-1002"},
			"hidden/app":    {"GHSA-b-b", `{"id":"CVE-2026-1001"}`},
		} {
			img := harness.NewImage(repo, "1", 100)
			document := fmt.Appendf(nil, `{"descriptor":{"name":"grype"},"matches":[{"artifact":{"name":"a"},
				"vulnerability":{"id":%q},"relatedVulnerabilities":[%s]}]}`, ids[0], ids[1])
			s.Must(root.Push(img))
			s.Must(root.Push(harness.NewAttachment(img, "application/vnd.grype.report+json", document)))
		}

		for id, want := range map[string]string{
			"ghsa-a-a": "4 [CVE-2026-1001]", "CVE-2026-1001": "4 [GHSA-a-a]", "ALAS-1-1": "1 []", "GHSA-b-b": "0 []",
			"(GHSA-a-a).": "4 [CVE-2026-1001]", "GHSA-a-a: zlib 1.3": "4 [CVE-2026-1001]",
			"CVE-2026-1002,GHSA-a-a": "5 [CVE-2026-1001]",
		} {
			found, err := client.Find.Do(t.Context(), s.ci.api, client.FindRequest{Text: id})
			s.Must(err)
			if got := fmt.Sprint(len(found.Matches), found.Aliases); got != want {
				t.Errorf("the number of matches and the aliases for %s = %s, want %s", id, got, want)
			}
		}
	})
}
