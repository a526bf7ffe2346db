package images_test

import (
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/api"
	"pier/api/client"
	"pier/images/report"
	"pier/internal/limits"
	"pier/test/kit/apitest"
	"pier/test/kit/bubble"
)

// largeFindings is enough findings for a large turn on a node with 256 MiB.
const largeFindings = 35_000

func withMemory(mebibytes int64) func(*api.Config) {
	return func(c *api.Config) { c.Resources.Memory = mebibytes << 20 }
}

// scanWithFindings returns a report with n findings of high severity, whose numbers start at first.
func scanWithFindings(first, n int) apitest.File {
	var findings []string
	for i := range n {
		findings = append(findings, fmt.Sprintf(`{"VulnerabilityID":"CVE-2026-%d","PkgName":"lib%d","Severity":"HIGH",`+
			`"InstalledVersion":"1.2"}`, first+i, i%400))
	}

	content := `{"SchemaVersion":2,"Results":[{"Vulnerabilities":[` + strings.Join(findings, ",") + `]}]}`
	return apitest.File{Type: "application/vnd.trivy.report+json", Content: []byte(content)}
}

// pushScanned pushes the image REPO:1 with a report, and returns the digests of both.
func pushScanned(f *apitest.Fixture, repo string, scan apitest.File) (image, attachment digest.Digest) {
	f.Helper()
	scan.Subject = pushWithDocument(f, repo, "1", nil)
	return scan.Subject, f.PushFile(repo, scan)
}

func inspectPath(repo string) string {
	return client.Prefix + client.InspectImage.Path + "?tag=1&repository=" + repo
}

// wantText checks that a page or an API call succeeds, and that its response contains a text.
func wantText(f *apitest.Fixture, path, text string) {
	f.Helper()
	answer := f.Do("GET", path, nil, "Accept: text/html, */*")
	if answer.StatusCode != 200 || !strings.Contains(string(answer.Content), text) {
		f.Errorf("GET %s got %s and %.2000s, want status 200 and the text %q", path, answer.Status, answer.Content, text)
	}
}

// occupy takes all units of a pool until release is called.
func occupy(f *apitest.Fixture, pool *limits.Pool) (release func()) {
	var permits []*limits.Permit
	for pool.Usage().Used < pool.Size {
		permit, err := pool.Acquire(f.TB.Context(), fmt.Sprint(len(permits)), pool.Size-pool.Usage().Used, nil)
		f.Must(permit, err)
		permits = append(permits, permit)
	}

	return func() {
		for _, permit := range permits {
			permit.Release()
		}
	}
}

func TestSmallNodeReadsAReportAtTheLimit(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithPages(t, 1, withMemory(256))
		pushScanned(f, "app", scanWithFindings(0, 100_000))

		wantText(f, inspectPath("app"), `"count":100000`)
	})
}

func TestReadsOfLargeReportsWaitWhileOthersPass(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithPages(t, 1, withMemory(256))
		image, scan := pushScanned(f, "app", scanWithFindings(0, largeFindings))
		pushScanned(f, "small", scanWithFindings(0, 3))
		wantText(f, "/-/security", "")
		time.Sleep(time.Minute) // The overview counts both images after that visit.

		counts := fmt.Sprintf("%s?repository=app&digest=%s&report=%s", client.CountScanFindings.Path, image, scan)
		wanted := map[string]string{
			inspectPath("app"):     `"count":35000`,
			client.Prefix + counts: `"high":35000`,
			client.Prefix + client.ListTags.Path + "?repository=app&platforms=true": `"count":35000`,
			client.Prefix + client.Find.Path + "?pattern=app&text=CVE-2026-77":      `"id":"CVE-2026-77"`,
			client.Prefix + client.Find.Path + "?pattern=app&text=lib399":           `"package":"lib399"`,
			"/app:1":                          "35,000",
			"/app@" + scan.String():           "35,000",
			"/-/vulnerability?id=CVE-2026-77": "lib77",
		}

		large := &f.Nodes[0].Images.Reports.Budget().Large
		release := occupy(f, large)

		var requests sync.WaitGroup
		for path, text := range wanted {
			requests.Go(func() { wantText(f, path, text) })
		}

		later := scanWithFindings(1, largeFindings)
		later.Subject = pushWithDocument(f, "other", "1", nil)
		requests.Go(func() { f.PushFile("other", later) })

		// The wait outlasts the time for which these requests wait for blobs.
		time.Sleep(40 * time.Second)
		if waiting := large.Usage().Waiting; waiting != int64(len(wanted))+1 {
			t.Errorf("%d requests are waiting for a large turn, want %d reads and a push", waiting, len(wanted))
		}

		wantText(f, inspectPath("small"), `"count":3`)
		wantText(f, "/small:1", "CVE-2026-2")

		release()
		requests.Wait()
	})
}

func TestSlowClientHoldsNoTurn(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithPages(t, 1, withMemory(256))
		pushScanned(f, "app", scanWithFindings(0, largeFindings))
		time.Sleep(time.Minute)

		f.Dial(f.Nodes[0], "GET "+client.Prefix+"/find?text=high&complete=true HTTP/1.1\r\nHost: pier\r\n\r\n")
		time.Sleep(time.Second)

		budget := f.Nodes[0].Images.Reports.Budget()
		if busy := f.BusyRequests(); busy != 1 {
			t.Errorf("%d requests are running, want the one whose client reads nothing", busy)
		}
		if large, ordinary := budget.Large.Usage().Used, budget.Ordinary.Usage().Used; large+ordinary > 0 {
			t.Errorf("the stalled response holds %d large turns and %d bytes, want none", large, ordinary)
		}
	})
}

func TestReportsBeyondTheMemoryOfANodeAreLeftOut(t *testing.T) {
	for mebibytes, omitted := range map[int64]int{192: 1, 1024: 0} {
		bubble.Run(t, fmt.Sprint(mebibytes, " MiB"), func(t *testing.T) {
			f := apitest.New(t, 1, withMemory(mebibytes))
			image := pushWithDocument(f, "app", "1", nil)

			// Each of these reports has 1,000 findings with 399 aliases, which count as almost 40 MiB.
			var aliases []string
			for i := range 399 {
				aliases = append(aliases, fmt.Sprintf(`{"id":"GO-2026-%d"}`, i))
			}
			flaw := fmt.Sprintf(`{"id":"CVE-2026-1","references":[%s],"affects":[%s{"ref":"a"}]}`,
				strings.Join(aliases, ","), strings.Repeat(`{"ref":"a"},`, 999))
			attachAll(f, image, scanBy("a", flaw).asCopy(), scanBy("b", flaw).asCopy(), scanBy("c", flaw).asCopy())

			summary := summaryOf(f, report.Selection{Repo: "app", Image: image})
			if got := summary.OmittedCount(); got != omitted || len(summary.Documents) != 3-omitted {
				t.Errorf("with %d MiB, %d reports are read and %d left out, want %d of three left out",
					mebibytes, len(summary.Documents), got, omitted)
			}
		})
	}
}

func TestCallsThatInspectImagesWaitForMemory(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		// One client's share of this memory is enough for two calls, which is less than its share of the slots.
		f := apitest.WithPages(t, 1, withMemory(128))
		pushScanned(f, "app", scanWithFindings(0, 3))
		time.Sleep(time.Minute)

		ordinary := &f.Nodes[0].Images.Reports.Budget().Ordinary
		release := occupy(f, ordinary)

		var requests sync.WaitGroup
		for range 4 {
			requests.Go(func() { wantText(f, inspectPath("app"), `"count":3`) })
		}
		time.Sleep(time.Second)

		if running := ordinary.Usage().Waiting; running != 2 {
			t.Errorf("%d of four calls have begun to inspect the image, want 2", running)
		}
		release()
		requests.Wait()
	})
}
