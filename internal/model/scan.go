package model

// HeaderScan marks a request as part of a scan. A read then doesn't count as a use of the image, and fetches nothing
// from an upstream. A pushed attachment replaces the caller's earlier result. Any value that isn't empty has this
// effect. The header is implied for a caller that has only the scan permission.
const HeaderScan = "Pier-Scan"

// These are the manifest annotations of the attachments that a scanner pushes. An attachment with a tool and a role
// replaces the subject's earlier attachments that have the same author, tool and role. A report also replaces the mark
// of a failure.
const (
	// AnnotationScanTool names the scanner, such as "grype".
	AnnotationScanTool = "pier.scan.tool"
	// AnnotationScanRole is ScanSBOM, ScanReport or ScanFailure.
	AnnotationScanRole = "pier.scan.role"
	// AnnotationScanError says why a scan failed.
	AnnotationScanError = "pier.scan.error"
	// AnnotationScanReusable is "true" on an SBOM that gave the same findings as its image.
	AnnotationScanReusable = "pier.scan.reusable"
)

// These are the values of AnnotationScanRole.
const (
	// ScanSBOM is the list of packages that later scans read instead of the image.
	ScanSBOM = "sbom"
	// ScanReport is the result of a vulnerability scan that has finished, even if it lists no findings.
	ScanReport = "report"
	// ScanFailure marks that the latest scan failed. It has the artifact type TypeScanFailure, and holds no document.
	ScanFailure = "failure"
)

// TypeScanFailure is the artifact type of the mark of a failed scan.
const TypeScanFailure = "application/vnd.pier.scan.failure.v1"
