// Package dashboard generates the Grafana dashboard in deploy/monitoring/dashboard.json, and tests that the file is up
// to date. Start reading in dashboard_test.go. Package monitoring tests the dashboard's queries against Prometheus.
//
// The package is a separate module, so that the other tests don't need Grafana's SDK. Run it with
// `make test-dashboard`, and add ARGS=-update to regenerate the file.
package dashboard
