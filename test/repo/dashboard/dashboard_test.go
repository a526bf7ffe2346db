package dashboard

import (
	"encoding/json"
	"flag"
	"os"
	"testing"

	"github.com/grafana/grafana-foundation-sdk/go/common"
	"github.com/grafana/grafana-foundation-sdk/go/dashboard"
	"github.com/grafana/grafana-foundation-sdk/go/prometheus"
	"github.com/grafana/grafana-foundation-sdk/go/stat"
	"github.com/grafana/grafana-foundation-sdk/go/timeseries"
)

var update = flag.Bool("update", false, "rewrite the dashboard")

// panel is a panel with one query. Without a legend it shows a single number.
type panel struct{ title, unit, legend, query string }

var panels = []panel{
	{"Nodes up", "none", "", `sum(up{job="$job"})`},
	{"Can fail before pushes stop", "none", "", `max(pier_tolerated_node_failures{job="$job", operation="push"})`},
	{"Can fail before pulls stop", "none", "", `max(pier_tolerated_node_failures{job="$job", operation="pull"})`},
	{"Problems", "none", "", `count(max by (node, check) (pier_doctor_findings{job="$job", level="problem"}))` +
		` or 0 * count(pier_doctor_findings{job="$job"})`},
	{"Since the last backup", "s", "", `time() - max(pier_backup_last_success_timestamp_seconds{job="$job"})`},
	{"Versions", "none", "", `count(count by (version) (pier_build_info{job="$job"}))`},
	{"Pushes and pulls of manifests", "reqps", "{{method}}", `sum by (method) (rate(pier_http_requests_total` +
		`{job="$job", route="manifest", method=~"PUT|GET", status=~"2.."}[$__rate_interval]))`},
	{"Traffic of clients", "Bps", "{{direction}}",
		`sum by (direction) (rate(pier_http_body_bytes_total{job="$job"}[$__rate_interval]))`},
	{"Answers", "reqps", "{{status}}", `sum by (status) (rate(pier_http_requests_total` +
		`{job="$job", route!~"healthz|readyz|metrics"}[$__rate_interval]))`},
	{"Time for a manifest, 99th percentile", "s", "{{method}}", `histogram_quantile(0.99, sum by (le, method) ` +
		`(rate(pier_http_request_duration_seconds_bucket{job="$job", route="manifest"}[$__rate_interval])))`},
	{"Free space above the reserve", "bytes", "{{instance}}",
		`pier_disk_free_bytes{job="$job"} - pier_disk_reserve_bytes{job="$job"}`},
	{"Stored layers", "bytes", "{{instance}}", `pier_blobs_bytes{job="$job"}`},
	{"Copying between nodes", "Bps", "{{instance}}",
		`rate(pier_replication_fetched_bytes_total{job="$job"}[$__rate_interval])`},
	{"Age of the oldest missing layer", "s", "{{instance}}", `pier_replication_lag_seconds{job="$job"}`},
	{"Memory", "bytes", "{{instance}}", `process_resident_memory_bytes{job="$job"}`},
}

func TestDashboardFileIsUpToDate(t *testing.T) {
	source := common.DataSourceRef{Type: new("prometheus"), Uid: new("${datasource}")}
	//nolint:staticcheck // Grafana before version 12 can't import the newer format.
	b := dashboard.NewDashboardBuilder("Pier").Uid("pier").Refresh("30s").Time("now-24h", "now").
		WithVariable(dashboard.NewDatasourceVariableBuilder("datasource").Label("Data source").Type("prometheus")).
		WithVariable(dashboard.NewQueryVariableBuilder("job").Label("Job").Datasource(source).
			Query(dashboard.StringOrMap{String: new("label_values(pier_build_info, job)")}).
			Refresh(dashboard.VariableRefreshOnDashboardLoad))

	for _, p := range panels {
		query := prometheus.NewDataqueryBuilder().RefId("A").Expr(p.query)
		if p.legend == "" {
			b.WithPanel(stat.NewPanelBuilder().Title(p.title).Unit(p.unit).Span(4).Height(4).Datasource(source).
				NoValue("none").WithTarget(query.Instant()))
		} else {
			b.WithPanel(timeseries.NewPanelBuilder().Title(p.title).Unit(p.unit).Span(8).Height(8).Datasource(source).
				Min(0).WithTarget(query.LegendFormat(p.legend)))
		}
	}

	built, err := b.Build()
	if err != nil {
		t.Fatal(err)
	}

	text, err := json.MarshalIndent(built, "", "  ")
	if err != nil {
		t.Fatal(err)
	}

	const path = "../../../deploy/monitoring/dashboard.json"
	want := string(text) + "\n"
	if *update {
		if err := os.WriteFile(path, []byte(want), 0o644); err != nil {
			t.Fatal(err)
		}
	}

	got, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	if string(got) != want {
		t.Errorf("%s is out of date; run make test-dashboard ARGS=-update", path)
	}
}
