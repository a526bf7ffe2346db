// Package scan implements `pier scan run`. It runs a vulnerability scanner on the images of a registry, and attaches
// the results to them. It is an ordinary client: no node runs a scanner.
//
// Start with run.go, which decides what is due. image.go scans one image, and follow.go keeps scanning. scanner.go,
// grype_trivy.go and process.go run the scanner and check its output.
//
// Invariants:
//   - Nothing is stored outside the registry. What is due follows from the reports there, so a restart or a lost event
//     only delays a scan.
//   - The scanner is given files, and no credentials.
//   - Only the output of a successful scan replaces a report. A failure is recorded beside the old report.
//   - An SBOM stands in for an image only if the same account and scanner made it, and it gave the same findings.
//   - The node counts the findings, so VEX statements apply as they do on every page.
package scan
