// Package incidents causes incidents on complete nodes, and checks that clients, alerts, the status, the Cluster page,
// the doctor and the log give the same account of each. Start reading in table_test.go.
//
// The nodes run on a fake clock. The test scrapes them as Prometheus would, and lets promtool evaluate the shipped
// alerts on those samples. Run it with `make test-incidents`. `make test-day` looks for false alarms.
package incidents
