package monitoring

import (
	"fmt"
	"maps"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

const alertsFile = "../../../deploy/monitoring/alerts.yaml"

var (
	metricName  = regexp.MustCompile(`\bpier_[a-z_]+`)
	declaration = regexp.MustCompile(`"(pier_[a-z_]+)",(?:\s*Help:|[^,\n]+,)\s*"([^"]+)"`)
	alertName   = regexp.MustCompile(`alert: (\w+)`)
)

// declaredMetrics returns the help text of each of Pier's metrics, keyed by metric name. It reads the source code,
// because a running node omits the metrics of unused features.
func declaredMetrics(t *testing.T) map[string]string {
	paths, err := filepath.Glob("../../../api/*.go")
	if err != nil {
		t.Fatal(err)
	}
	help := make(map[string]string)
	for _, path := range slices.DeleteFunc(paths, func(p string) bool { return strings.HasSuffix(p, "_test.go") }) {
		for _, m := range declaration.FindAllStringSubmatch(readFile(t, path), -1) {
			help[m[1]] = m[2]
		}
	}
	return help
}

func TestMetricsReferenceIsUpToDate(t *testing.T) {
	var page strings.Builder
	page.WriteString("# Metrics\n\n[Monitoring](../guides/monitoring.md) says how to collect them. " +
		"Names that end in `_total` are " +
		"counters. A node also has the usual\n`go_` and `process_` metrics. This page is generated.\n\n" +
		"| metric | meaning |\n|---|---|\n")
	help := declaredMetrics(t)
	for _, name := range slices.Sorted(maps.Keys(help)) {
		fmt.Fprintf(&page, "| `%s` | %s |\n", name, help[name])
	}
	wantFile(t, "../../../docs/reference/metrics.md", page.String())
}

// Every metric in an alert rule must be one that Pier declares. An alert with a misspelled metric could pass its
// promtool test, but would never fire.
func TestAlertsUseRealMetrics(t *testing.T) {
	help := declaredMetrics(t)
	for _, name := range metricName.FindAllString(readFile(t, alertsFile), -1) {
		if help[name] == "" {
			t.Errorf("an alert uses the metric %s, which Pier doesn't declare", name)
		}
	}
}

func TestEachAlertIsTestedAndDocumented(t *testing.T) {
	cases, manual := readFile(t, "testdata/alerts.yaml"), readFile(t, "../../../docs/guides/monitoring.md")
	for _, m := range alertName.FindAllStringSubmatch(readFile(t, alertsFile), -1) {
		if !strings.Contains(cases, "alertname: "+m[1]+"\n") || !strings.Contains(manual, "`"+m[1]+"`") {
			t.Errorf("the alert %s lacks a test case or a mention in the manual, want both", m[1])
		}
	}
}
