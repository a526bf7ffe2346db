// Package monitoring generates the reference page docs/reference/metrics.md, and tests that it is up to date. Start
// reading in metrics_test.go. To regenerate the page, run:
//
//	go test ./test/repo/monitoring -update
//
// The package also checks that every alert has a runbook in docs/runbooks.
//
// With the build tag e2e, it tests the alerts and the dashboard's queries against Debian's Prometheus.
// No test runs Grafana itself.
package monitoring
