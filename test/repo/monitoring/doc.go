// Package monitoring generates the Grafana dashboard in deploy/monitoring/dashboard.json and the reference page
// docs/reference/metrics.md, and tests that both are up to date. Start reading in dashboard_test.go. To regenerate the
// files, run:
//
//	go test ./test/repo/monitoring -update
//
// The package also checks that every alert has a runbook in docs/runbooks.
//
// With the build tag e2e, it tests the alerts and the dashboard's queries against Debian's Prometheus.
// No test runs Grafana itself.
package monitoring
