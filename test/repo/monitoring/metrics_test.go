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
	paths = append(paths, "../../../cmd/pier/commands/export/metrics.go")

	help := make(map[string]string)
	for _, path := range slices.DeleteFunc(paths, func(p string) bool { return strings.HasSuffix(p, "_test.go") }) {
		for _, m := range declaration.FindAllStringSubmatch(readFile(t, path), -1) {
			help[m[1]] = m[2]
		}
	}
	return help
}

// metricLabels has the labels of each metric that has any. A name that ends in an underscore stands for all metrics
// that begin with it. The upgrade test compares the resulting reference with the metrics of real nodes.
var metricLabels = map[string]string{
	"pier_audit_displaced_total":         "class",
	"pier_audit_replicated_bytes":        "class",
	"pier_build_info":                    "cluster node version",
	"pier_credentials_":                  "kind",
	"pier_doctor_critical_findings":      "check node",
	"pier_doctor_findings":               "check level node",
	"pier_export_":                       "destination",
	"pier_http_body_bytes_total":         "direction",
	"pier_http_request_duration_seconds": "method route",
	"pier_http_requests_total":           "method route status",
	"pier_limit_":                        "pool",
	"pier_raft_role":                     "role",
	"pier_registry_requests_total":       "result",
	"pier_scan_vulnerable_images":        "severity",
	"pier_tolerated_node_failures":       "operation",
	"pier_upstream_":                     "upstream",
	"pier_virtual_ip_holders":            "address",
	"pier_webhook_deliveries_total":      "result webhook",
	"pier_webhook_lag_seconds":           "webhook",
	"pier_zone_failure_tolerated":        "operation zone",
	"pier_zone_info":                     "zone",
}

// labelsOf returns a metric's labels in Markdown.
func labelsOf(metric string) string {
	for name, labels := range metricLabels {
		if metric == name || (strings.HasSuffix(name, "_") && strings.HasPrefix(metric, name)) {
			return "`" + strings.ReplaceAll(labels, " ", "`, `") + "`"
		}
	}
	return ""
}

const metricsHead = "# Metrics\n\n" +
	"[Monitoring](../guides/monitoring.md) says how to collect them. Names that end in `_total` are counters. A node " +
	"also has the usual\n`go_` and `process_` metrics. Names, units and labels are [stable](stability.md), but labels " +
	"may get new values. This page is generated.\n\n" +
	"The `pier_export_` metric comes from `pier export --follow --metrics-listen`, and not from a node.\n\n" +
	"| metric | labels | meaning |\n|---|---|---|\n"

func TestMetricsReferenceIsUpToDate(t *testing.T) {
	var page strings.Builder
	page.WriteString(metricsHead)

	help := declaredMetrics(t)
	for _, name := range slices.Sorted(maps.Keys(help)) {
		fmt.Fprintf(&page, "| `%s` | %s | %s |\n", name, labelsOf(name), help[name])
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
