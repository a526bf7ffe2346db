package webhook

import (
	"flag"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/fsm"
	"pier/internal/egress"
	"pier/internal/oci"
)

var update = flag.Bool("update", false, "rewrite the golden files")

func TestPayloadFormatsMatchGoldenFiles(t *testing.T) {
	one, two := digest.FromString("1"), digest.FromString("2")
	events := []fsm.Event{
		{Type: fsm.EventPushed, Tag: "1.2", Digest: two, Previous: one, MediaType: oci.TypeOCIIndex, Size: 40894464},
		{Type: fsm.EventTagDeleted, Tag: "1.2", Previous: two},
		{Type: fsm.EventAttached, Digest: one, Subject: two, MediaType: oci.TypeOCIManifest, ArtifactType: "<!channel>\n&"},
		{Type: fsm.EventRepoDeleted},
		{Type: fsm.EventRepoRenamed, To: "shop/app"},
		{Type: fsm.EventRepoRestored, To: "team/old"},
		{Type: fsm.EventVulnerable, Tag: "1.2", Digest: two, Findings: &fsm.NewFindings{
			Tags: []oci.Tag{"1.2", "latest"}, Places: []string{"prod-eu", "prod-us"}, Platform: "linux/arm64",
			Report: one, Tool: "grype", New: fsm.SeverityCounts{1, 1}, Total: fsm.SeverityCounts{1, 3, 7}, Fixable: 4,
			Worst: []fsm.Finding{
				{ID: "CVE-2026-1234", Severity: "critical", Package: "openssl", Version: "3.0.1", Fixed: "3.0.2"},
				{ID: "CVE-2026-99", Severity: "high", Previous: "medium", Package: "`@here <!channel>", Version: "1"},
			},
		}},
	}

	for _, format := range Formats {
		w := Webhook{Format: format, Registry: "https://registry.lan:5000", Secret: "whsec_c2VjcmV0"}
		var got strings.Builder
		for i, e := range events {
			if format == FormatHarbor && e.Type != fsm.EventPushed && e.Type != fsm.EventVulnerable {
				continue
			}

			e.Sequence, e.Repo, e.By, e.Time = uint64(1042+i), "team/app", "ci", time.Unix(1798279200, 0)
			id := fmt.Sprint("64c09ade-", e.Sequence)
			mediaType, body := w.body(id, message{Event: e})
			if i == 0 {
				_ = newReceiver(w, Config{Version: "1"}).header(id, mediaType, body, e.Time).Write(&got)
			}
			fmt.Fprintf(&got, "%s\n", body)
		}

		text, path := strings.ReplaceAll(got.String(), "\r", ""), "testdata/"+format+".golden"
		if *update {
			if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
				t.Fatal(err)
			}
		}
		if want, err := os.ReadFile(path); err != nil || text != string(want) {
			t.Errorf("the %s payloads differ from their golden file (read error: %v):\n%s", format, err, text)
		}
	}
}

// A delivery must be refused if the receiver's host name resolves to a loopback address. The test needs a real socket,
// because the dialer makes this check when it connects.
func TestReceiverHostMayNotResolveToLoopback(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
	defer server.Close()
	for host, want := range map[string]string{"127.0.0.1": "", "localhost": "", "LOCALHOST": "internal address"} {
		w := Webhook{URL: strings.Replace(server.URL, "127.0.0.1", host, 1), Secret: "secret"}
		got := New(Config{}).Test(t.Context(), w, fsm.Event{}).Failure
		if !strings.Contains(got, want) || want == "" && got != "" {
			t.Errorf("a test delivery to %s has the failure %q, want %q", host, got, want)
		}
	}
	if got := (Webhook{URL: "http://8.8.8.8/"}).network(); got != egress.Private {
		t.Errorf("the network allowed for a public receiver = %d, want egress.Private", got)
	}
}

func TestCheckRejectsInvalidWebhooksWithoutRevealingSecrets(t *testing.T) {
	for want, change := range map[string]func(*Webhook){
		"lower-case":      func(w *Webhook) { w.Name = "https://x/hunter2" },
		"needs a URL":     func(w *Webhook) { w.URL = "x.lan/hunter2" },
		"metadata":        func(w *Webhook) { w.URL = "http://169.254.169.254/hunter2" },
		"not a receiver":  func(w *Webhook) { w.URL = "http://[::]/hunter2" },
		"format: ":        func(w *Webhook) { w.Format = "xml" },
		"sends only":      func(w *Webhook) { w.Format, w.Types = FormatHarbor, fsm.EventTypes },
		"registry: ":      func(w *Webhook) { w.Registry = "https://r.lan/path" },
		"one line":        func(w *Webhook) { w.Secret = "hunter2\nx" },
		"headers: ":       func(w *Webhook) { w.Headers = map[string]string{"a b": "hunter2"} },
		"not an event":    func(w *Webhook) { w.Types = []string{"push"} },
		"a whole segment": func(w *Webhook) { w.Repositories = []string{"a**/x"} },
	} {
		w := NewWebhook("argo").WithDefaults("")
		if w.URL, w.Registry = "https://argocd.lan/hunter2", "https://r.lan"; w.Check() != nil {
			t.Fatalf("Check of a valid webhook = %v, want no error", w.Check())
		}

		change(&w)
		if got := fmt.Sprint(w.Check()); !strings.Contains(got, want) || strings.Contains(got, "hunter2") {
			t.Errorf("Check = %s, want an error with %q and without the secret", got, want)
		}
	}
}
