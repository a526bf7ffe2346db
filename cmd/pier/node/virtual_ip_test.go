package node

import (
	"context"
	"encoding/json"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"pier/api/client"
	"pier/cluster/health"
	"pier/cmd/pier/config"
	"pier/cmd/pier/datadir"
	"pier/test/kit/bubble"
	"pier/test/kit/diff"
	"pier/test/kit/faultnet"
)

// A node's report of its virtual IP address must survive JSON encoding. Without --virtual-ip the report must be empty
// but not nil, so that peers can tell the node from one that can't list its addresses.
func TestVirtualIPReportSurvivesJSONEncoding(t *testing.T) {
	for setting, want := range map[string]map[string]bool{
		"":              {},
		"127.0.0.1":     {"127.0.0.1": true},
		"127.0.0.100":   {"127.0.0.100": false},
		"2001:DB8:0::1": {"2001:db8::1": false},
	} {
		message, _ := json.Marshal(health.Stats{VirtualIPs: reportVirtualIP(setting)})

		var got health.Stats
		err := json.Unmarshal(message, &got)
		if d := diff.Of(want, got.VirtualIPs); err != nil || d != "" {
			t.Errorf("the decoded report for %q (error: %v) differs %s", setting, err, d)
		}
	}
}

func TestMissingVirtualIPIsReported(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		const address = "203.0.113.100"
		n := startNode(t, func(cfg *config.Config) {
			cfg.Listen = "0.0.0.0:0"
			cfg.VirtualIP = address
		})

		status, err := client.GetStatus.Do(t.Context(), controlOf(n), client.None{})
		if err != nil || !strings.Contains(strings.Join(status.Problems, "; "), address) {
			t.Errorf("the problems in the status = %q, %v, want one with %s", status.Problems, err, address)
		}

		findings, err := client.Diagnose.Do(t.Context(), controlOf(n), client.None{})
		isAboutAddress := func(f client.Finding) bool {
			return f.Level == client.LevelProblem && strings.Contains(f.Message, address)
		}
		if err != nil || !slices.ContainsFunc(findings, isAboutAddress) {
			t.Errorf("the findings = %v, %v, want a problem with %s", findings, err, address)
		}

		metrics := httptest.NewRecorder()
		n.parts.api.Control().ServeHTTP(metrics, httptest.NewRequest(http.MethodGet, "/metrics", nil))
		if want := `pier_virtual_ip_holders{address="` + address + `"} 0`; !strings.Contains(metrics.Body.String(), want) {
			t.Errorf("the metrics lack %s, want it included", want)
		}
	})
}

func TestDoctorWarnsWhileKeepalivedIsSilent(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		n := startNode(t, func(cfg *config.Config) {
			cfg.Listen = "0.0.0.0:0"
			cfg.VirtualIP = "203.0.113.100"
		})

		wantWarning := func(when string, want bool) {
			findings, err := client.Diagnose.Do(t.Context(), controlOf(n), client.None{})
			warns := slices.ContainsFunc(findings, func(f client.Finding) bool { return f.Check == "keepalived" })
			if err != nil || warns != want {
				t.Errorf("%s, the doctor warns about keepalived: %v (error: %v), want %v", when, warns, err, want)
			}
		}
		wantWarning("just after the start", false)

		time.Sleep(time.Minute)
		_ = controlOf(n).Health(t.Context(), false)
		wantWarning("with only the watchdog's checks", true)

		_ = controlOf(n).Health(t.Context(), true)
		wantWarning("after a check", false)

		time.Sleep(time.Minute)
		wantWarning("after the checks have stopped", true)
	})
}

func TestReadyNodeReplacesTheMarksThatKeepalivedTakes(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		n := startNode(t, func(cfg *config.Config) {
			cfg.Listen = "0.0.0.0:0"
			cfg.VirtualIP = "203.0.113.100"
		})

		// take does what keepalived's script does.
		take := func(mark string) bool {
			path := filepath.Join(n.opts.RuntimeDir, mark)
			content, _ := os.ReadFile(path)
			return len(content) > 0 && os.Truncate(path, 0) == nil
		}

		time.Sleep(markInterval / 2)
		for range 30 {
			time.Sleep(time.Second)
			if !take(datadir.PullsMark) || !take(datadir.PushesMark) {
				t.Fatal("a check has found no mark of a ready node, want both")
			}
		}
		if silence := n.parts.keepalivedSilence(); silence > 2*time.Second {
			t.Errorf("keepalived seems to have been silent for %s, want its checks noticed", silence)
		}

		time.Sleep(time.Second)
		n.parts.api.FailProbes()
		time.Sleep(time.Second)
		if take(datadir.PullsMark) || take(datadir.PushesMark) {
			t.Error("a check has found a mark of a stopping node, want none")
		}
	})
}

func TestHolderOfTheVirtualIPPassesItsProbesUntilAQuietMoment(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		n := newNodeOn(t, faultnet.New().Of("node"), func(*config.Config) {})
		n.cfg.VirtualIP = "127.0.0.1" // Every machine holds this address, although the settings refuse it.
		runUntilReady(t, n)

		handler := n.parts.api.Control()
		openUpload := func() {
			ctx := context.WithValue(t.Context(), http.LocalAddrContextKey, &net.TCPAddr{IP: net.ParseIP(n.cfg.VirtualIP)})
			request := httptest.NewRequestWithContext(ctx, http.MethodPost, "/v2/app/blobs/uploads/", nil)
			handler.ServeHTTP(httptest.NewRecorder(), request)
		}

		openUpload()
		go n.finishTransfers(t.Context())

		// Transfers that begin during the wait count too.
		for range 5 {
			time.Sleep(4 * time.Second)
			openUpload()

			if err := n.parts.api.Probe(true); err != nil {
				t.Fatalf("the probe of a busy holder = %v, want success", err)
			}
		}

		time.Sleep(7 * time.Second)
		if n.parts.api.Probe(false) == nil {
			t.Error("the probe succeeds after a quiet moment, want a failure")
		}
	})
}
