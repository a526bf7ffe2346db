//go:build e2e

package upgrade

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"pier/cmd/pier/datadir"
	"pier/test/kit/process"
	"pier/test/kit/wait"
)

// virtualIPMetric needs a node that listens on all addresses, while these nodes stay on the loopback interface.
// TestMissingVirtualIPIsReported in cmd/pier/node pins its name and label instead.
const virtualIPMetric = "pier_virtual_ip_holders"

// exportMetric comes from a command, and not from a node.
const exportMetric = "pier_export_current_timestamp_seconds"

var (
	// metricRow matches the name in a row of the metrics reference.
	metricRow = regexp.MustCompile("(?m)^\\| `(pier_\\w+)`")
	labelPair = regexp.MustCompile(`(\w+)="(?:[^"\\]|\\.)*"`)
)

func TestMetricsComparisonFindsBreakingChanges(t *testing.T) {
	const released = `# TYPE pier_pulls counter
pier_pulls{node="a",zone="b"} 1
`

	for _, planted := range []struct{ from, to, want string }{
		{`"b"`, `"c\",x=\"d"`, ""},
		{"} 1\n", "} 2\n# TYPE pier_new gauge\npier_new 1\n", ""},
		{"pier_pulls", "pier_pulls_total", "pier_pulls counter node zone"},
		{"counter", "gauge", "pier_pulls"},
		{`,zone="b"`, "", "pier_pulls"},
		{"zone=", `rack="c",zone=`, "pier_pulls"},
	} {
		current := strings.ReplaceAll(released, planted.from, planted.to)
		wantProblem(t, current, compareMetrics(parseMetrics(released), parseMetrics(current)), planted.want)
	}
}

// wantPreviousMetrics checks that the list in testdata is what nodes of the previous release really export. A node
// omits the metrics of unused features, so the nodes must use enough features to export every documented metric.
func wantPreviousMetrics(t *testing.T, nodes []*process.Node) {
	t.Helper()

	previous := release(previousCommit(t)[:12])
	documented := metricRow.FindAllStringSubmatch(previous.readReference(t, "metrics.md"), -1)
	if len(documented) == 0 {
		t.Fatal("found no metrics in the previous release's metrics.md, want at least one")
	}

	var list string
	wait.Until(t, waitTimeout, "the previous version exports all its metrics", func() error {
		list = strings.Join(scrape(t, nodes), "\n") + "\n"
		for _, row := range documented {
			if !strings.Contains(list, row[1]+" ") && row[1] != virtualIPMetric && row[1] != exportMetric {
				return fmt.Errorf("no node exports %s; make the cluster use its feature", row[1])
			}
		}
		return nil
	})

	if _, err := os.Stat(previous.metricsFile()); err != nil && *update {
		must(t, os.WriteFile(previous.metricsFile(), []byte(list), 0o644))
	}

	saved, err := os.ReadFile(previous.metricsFile())
	if err != nil {
		t.Fatalf("reading the saved list of metrics failed: %v; run this test with -update", err)
	}
	if string(saved) != list {
		t.Errorf("%s differs from what the nodes export:\n%s", previous.metricsFile(), list)
	}
}

// wantReleasedMetrics checks that the nodes export every metric of every release, with the same type and labels.
func wantReleasedMetrics(t *testing.T, nodes []*process.Node) {
	t.Helper()

	for _, r := range releases(t) {
		saved, err := os.ReadFile(r.metricsFile())
		must(t, err)
		released := strings.Split(strings.TrimSpace(string(saved)), "\n")

		// Scrape repeatedly, because some metrics are computed in the background and are missing from the first scrape.
		wait.Until(t, waitTimeout, "the nodes export the metrics of release "+string(r), func() error {
			return compareMetrics(released, scrape(t, nodes))
		})
	}

	wantDocumentedLabels(t, scrape(t, nodes))
}

// wantDocumentedLabels checks that the reference lists exactly the labels of each metric.
func wantDocumentedLabels(t *testing.T, metrics []string) {
	t.Helper()

	reference, err := os.ReadFile("../../../docs/reference/metrics.md")
	must(t, err)

	for _, metric := range metrics {
		words := strings.Fields(metric)
		labels := strings.ReplaceAll("`"+strings.Join(words[2:], "`, `")+"`", "``", "")

		if row := fmt.Sprintf("| `%s` | %s |", words[0], labels); !strings.Contains(string(reference), row) {
			t.Errorf("metrics.md has no row that begins with %s, want it to match the exported metric", row)
		}
	}
}

// startWithoutQuorum returns a node that exports a critical finding, because the other voters have stopped.
func (p program) startWithoutQuorum(t *testing.T) *process.Node {
	t.Helper()

	nodes := p.start(t, t.TempDir(), 3).Nodes
	for _, n := range nodes[1:] {
		must(t, n.Kill())
	}

	return nodes[0]
}

func compareMetrics(released, current []string) error {
	var problems []error
	for _, metric := range released {
		if !slices.Contains(current, metric) {
			problems = append(problems, fmt.Errorf("no metric has the name, type and labels %q", metric))
		}
	}
	return errors.Join(problems...)
}

// scrape returns the metrics that at least one of the nodes exports, in the format of parseMetrics.
func scrape(t *testing.T, nodes []*process.Node) []string {
	t.Helper()

	var text strings.Builder
	for _, n := range nodes {
		// The control socket needs no login.
		dial := func(ctx context.Context, _, _ string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, "unix", datadir.Socket(n.DataDir))
		}
		transport := &http.Transport{DialContext: dial, DisableKeepAlives: true}

		response, err := (&http.Client{Transport: transport, Timeout: waitTimeout}).Get("http://localhost/metrics")
		must(t, err)

		_, err = io.Copy(&text, response.Body)
		must(t, errors.Join(err, response.Body.Close()))
		if response.StatusCode != http.StatusOK {
			t.Fatalf("GET /metrics from %s = %s, want 200", n.Name, response.Status)
		}
	}
	return parseMetrics(text.String())
}

// parseMetrics reduces the Prometheus text format to a sorted list of Pier's own metrics, each as "NAME TYPE LABEL...".
func parseMetrics(text string) []string {
	var metrics []string
	var nameAndType string

	for line := range strings.SplitSeq(text, "\n") {
		if rest, ok := strings.CutPrefix(line, "# TYPE "); ok {
			nameAndType = rest
		}
		if !strings.HasPrefix(line, "pier_") {
			continue
		}

		// Append the label names, which are already sorted. Leave out "le", which only identifies a histogram's buckets.
		metric := nameAndType
		for _, label := range labelPair.FindAllStringSubmatch(line, -1) {
			if label[1] != "le" {
				metric += " " + label[1]
			}
		}
		metrics = append(metrics, metric)
	}

	slices.Sort(metrics)
	return slices.Compact(metrics)
}
