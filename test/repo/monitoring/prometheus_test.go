//go:build e2e

package monitoring

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/google/go-containerregistry/pkg/name"
	"github.com/google/go-containerregistry/pkg/v1/random"
	"github.com/google/go-containerregistry/pkg/v1/remote"

	"pier/api/client"
	"pier/test/kit/ports"
	"pier/test/kit/process"
	"pier/test/kit/wait"
)

const patience = 4 * time.Minute

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func TestAlertRulesPassTheirPromtoolTests(t *testing.T) {
	if out, err := exec.Command("promtool", "test", "rules", "testdata/alerts.yaml").CombinedOutput(); err != nil {
		t.Errorf("promtool test rules failed: %v\n%s", err, out)
	}
}

// A real Prometheus scrapes three nodes while a client pushes. The dashboard's queries must return data, and stopping a
// node must fire an alert.
func TestPrometheusAnswersDashboardQueriesAndFiresAlerts(t *testing.T) {
	var claim ports.Claim
	t.Cleanup(claim.Release)
	address := func() string {
		port, err := claim.Take()
		must(t, err)
		return fmt.Sprintf("127.0.0.1:%d", port)
	}

	targets := []string{address(), address(), address()}
	var hosts []process.Host
	for _, target := range targets {
		hosts = append(hosts, process.Host{
			Listen: address(), ClusterListen: address(), Args: []string{"--metrics-listen", target},
		})
	}

	c := process.StartForTest(t, process.Config{Nodes: len(hosts), Hosts: hosts})
	server := startPrometheus(t, address(), targets)

	wait.Until(t, patience, "a backup", func() error {
		// A backup on the data's disk wouldn't count.
		_, err := c.Nodes[0].Pier(t.Context(), "backup", "create", "-", "--in-clear")
		return errors.Join(err, push(hosts[0].Listen), hasData(server, "pier_backup_last_success_timestamp_seconds"))
	})
	wait.Until(t, patience, "three scraped nodes", func() error { return hasData(server, "count(pier_build_info) == 3") })

	for _, p := range readPanels(t) {
		query := strings.NewReplacer("$job", "pier", "$__rate_interval", "1m").Replace(p.Targets[0].Expr)
		wait.Until(t, patience, p.Title, func() error { return errors.Join(push(hosts[0].Listen), hasData(server, query)) })
	}

	resp, err := http.Get("http://" + targets[0] + "/v2/")
	must(t, err)
	if must(t, resp.Body.Close()); resp.StatusCode != http.StatusNotFound {
		t.Errorf("the metrics port answers /v2/ with %s, want 404", resp.Status)
	}

	wantAlertForVulnerableImage(t, c.Nodes[0], hosts[0].Listen, server)

	stopped := `ALERTS{alertname="PierNodeDown", alertstate="firing", instance="` + targets[2] + `"}`
	if hasData(server, stopped) == nil {
		t.Error("the alert for a stopped node fired although the node is running, want no alert")
	}

	must(t, c.Nodes[2].Stop())
	wait.Until(t, patience, "the alert of the stopped node", func() error { return hasData(server, stopped) })
	wait.Until(t, patience, "the leader's finding", func() error {
		return hasData(server, `ALERTS{alertname="PierDoctorProblem", check="reach", node="n3"}`)
	})
}

// wantAlertForVulnerableImage checks that a critical finding fires an alert only once its image is in use.
func wantAlertForVulnerableImage(t *testing.T, node *process.Node, registry, server string) {
	const (
		firing = `ALERTS{alertname="PierCriticalFindingsInUse", alertstate="firing"}`
		report = `{"descriptor":{"name":"grype"},"matches":[{"vulnerability":{"id":"CVE-1","severity":"Critical"}}]}`
	)

	_, err := node.Pier(t.Context(), "scan", "run", "app:1", "--exec", "echo '"+report+"'")
	must(t, err)
	wait.Until(t, patience, "the vulnerable image", func() error {
		return hasData(server, `pier_scan_vulnerable_images{severity="critical"} == 1`)
	})
	if hasData(server, firing) == nil {
		t.Error("the alert for critical findings fired although the image isn't in use, want no alert")
	}

	api := client.New(client.Options{Server: "http://" + registry})
	must(t, client.SetInUse.Run(t.Context(), api, client.InUseRequest{Name: "prod", Images: []string{"app:1"}}))
	wait.Until(t, patience, "the alert for critical findings", func() error { return hasData(server, firing) })
}

// startPrometheus starts a Prometheus server that scrapes the targets, and returns its URL.
func startPrometheus(t *testing.T, address string, targets []string) string {
	dir := t.TempDir()
	rules, err := filepath.Abs(alertsFile)
	must(t, err)
	settings := fmt.Sprintf("global: {scrape_interval: 5s, evaluation_interval: 5s}\nrule_files: [%q]\n"+
		"scrape_configs: [{job_name: pier, static_configs: [{targets: ['%s']}]}]\n", rules, strings.Join(targets, "', '"))
	must(t, os.WriteFile(filepath.Join(dir, "prometheus.yml"), []byte(settings), 0o600))
	server := exec.CommandContext(t.Context(), "prometheus", "--config.file=prometheus.yml", "--storage.tsdb.path=data",
		"--web.listen-address="+address, "--log.level=error")
	server.Dir, server.Stderr = dir, t.Output()
	must(t, server.Start())
	t.Cleanup(func() { _ = server.Wait() }) // Wait returns an error, because the test's context has killed the server.
	return "http://" + address
}

// push pushes a small image. It takes at least a second, so that a loop of pushes leaves CPU time for other tests.
func push(registry string) error {
	paced := time.After(time.Second)
	defer func() { <-paced }()
	ref, badName := name.ParseReference(registry + "/app:1")
	img, err := random.Image(10_000, 2)
	if err := errors.Join(badName, err); err != nil {
		return err
	}
	return remote.Write(ref, img)
}

// hasData returns an error unless a query returns a number.
func hasData(server, query string) error {
	resp, err := http.PostForm(server+"/api/v1/query", url.Values{"query": {query}})
	if err != nil {
		return err
	}
	defer func() { _ = resp.Body.Close() }()

	var answer struct {
		Error string
		Data  struct{ Result []struct{ Value [2]any } }
	}
	if err := json.NewDecoder(resp.Body).Decode(&answer); err != nil {
		return err
	}

	for _, r := range answer.Data.Result {
		if r.Value[1] != "NaN" {
			return nil
		}
	}
	return fmt.Errorf("%s has no data %s", query, answer.Error)
}

// panel is a panel of the Grafana dashboard. Each panel has one target, which holds its query.
type panel struct {
	Title   string
	Targets []struct{ Expr string }
}

func readPanels(t *testing.T) []panel {
	t.Helper()

	var dashboard struct{ Panels []panel }
	must(t, json.Unmarshal([]byte(readFile(t, "../../../deploy/monitoring/dashboard.json")), &dashboard))
	if len(dashboard.Panels) == 0 {
		t.Fatal("the dashboard has no panels, want at least one")
	}
	return dashboard.Panels
}
