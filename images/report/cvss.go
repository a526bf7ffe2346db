package report

import (
	"strings"

	cvss20 "github.com/pandatix/go-cvss/20"
	cvss30 "github.com/pandatix/go-cvss/30"
	cvss31 "github.com/pandatix/go-cvss/31"
	cvss40 "github.com/pandatix/go-cvss/40"
)

// severityOfScore applies the rating scale of CVSS 3 and 4. A missing score leaves the severity unknown.
func severityOfScore(score float64) Severity {
	switch {
	case score >= 9:
		return Critical
	case score >= 7:
		return High
	case score >= 4:
		return Medium
	case score > 0:
		return Low
	}
	return Unknown
}

// scoreOfVector computes the score of a CVSS vector of any version. It returns 0 if the vector is invalid.
func scoreOfVector(vector string) float64 {
	if vector == "" || len(vector) > maxText {
		return 0
	}

	if parsed, err := cvss40.ParseVector(vector); err == nil {
		return parsed.Score()
	}
	if parsed, err := cvss30.ParseVector(vector); err == nil {
		return parsed.BaseScore()
	}
	if parsed, err := cvss20.ParseVector(strings.Trim(vector, "()")); err == nil {
		return parsed.BaseScore()
	}

	// CycloneDX names the version in another field, so its vectors may lack the prefix.
	if parsed, err := cvss31.ParseVector("CVSS:3.1/" + strings.TrimPrefix(vector, "CVSS:3.1/")); err == nil {
		return parsed.BaseScore()
	}
	return 0
}
