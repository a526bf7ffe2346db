// Package monitoring generates deploy/monitoring/dashboard.json and docs/metrics.md: run `go test ./test/monitoring
// -update`. With the build tag docker, it also tests the alerts and the dashboard's queries with Debian's prometheus.
// Grafana itself doesn't run in any test.
package monitoring
