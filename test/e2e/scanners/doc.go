// Package scanners tests `pier scan run` with real Grype and real Trivy. Each scanner gets a small database of invented
// vulnerabilities, which the test builds, so nothing is downloaded. Start reading in real_test.go.
//
// The tests that run the scanners have the build tag e2e, and need grype, trivy and sqlite3 in the PATH.
// `make test-scanners` installs the first two, and runs these tests. With ARGS=-update, it records the scanners' output
// in testdata. The other tests need no scanner: recorded_test.go checks that output, and scripted_test.go uses shell
// scripts that replay it or misbehave.
package scanners
