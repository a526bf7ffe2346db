package scan

import (
	"testing"

	"pier/api/client"
	"pier/cmd/pier/cli"
	"pier/cmd/pier/scan"
	"pier/images/report"
)

func TestFailOnNeedsACompleteScan(t *testing.T) {
	for name, test := range map[string]struct {
		failOn    string
		status    scan.Status
		notStored int
		rejected  int
		code      int
	}{
		"complete":                {failOn: "high", status: scan.Scanned},
		"missing layers":          {failOn: "high", status: scan.Scanned, notStored: 1, code: cli.ExitFailure},
		"deleted during the scan": {failOn: "high", status: scan.Gone, code: cli.ExitFailure},
		"findings and a failure":  {failOn: "high", status: scan.Failed, rejected: 1, code: cli.ExitFailure},
		"without --fail-on":       {status: scan.Gone, notStored: 1},
	} {
		o := &scanOptions{rejected: test.rejected, statuses: map[scan.Status]int{test.status: 1}}
		o.threshold.FailOn = test.failOn

		code, err := cli.ExitStatus(t.Context(), o.verdict(scan.Skipped{NotStored: test.notStored}))
		if code != test.code {
			t.Errorf("%s: the exit code is %d (%v), want %d", name, code, err, test.code)
		}
	}
}

func TestThresholdDecidesTheExitCode(t *testing.T) {
	unsupported := client.ScanCounts{Verdict: "unknown", Reasons: []string{string(report.EndOfLife)}}
	outdated := client.ScanCounts{Verdict: "unknown", Reasons: []string{string(report.Outdated)}}
	unfixed := client.ScanCounts{Verdict: "vulnerable", Critical: 1, Low: 1, Fixable: map[string]int{"low": 1}}

	for _, test := range []struct {
		threshold report.Threshold
		findings  client.ScanCounts
		code      int
	}{
		{report.Threshold{FailOn: "high"}, unsupported, 1},
		{report.Threshold{FailOn: "high", AllowUnknown: true}, unsupported, 0},
		{report.Threshold{FailOn: "high", AllowUnknown: true}, outdated, 1},
		{report.Threshold{FailOn: "high"}, unfixed, 3},
		{report.Threshold{FailOn: "high", Fixable: true}, unfixed, 0},
		{report.Threshold{FailOn: "low", Fixable: true}, unfixed, 3},
	} {
		o := &scanOptions{threshold: test.threshold, statuses: map[scan.Status]int{scan.Scanned: 1}}
		o.scan.Selectors = []scan.Selector{{Pattern: "app"}}
		o.judge(&test.findings)

		if code, err := cli.ExitStatus(t.Context(), o.verdict(scan.Skipped{})); code != test.code {
			t.Errorf("%+v: the exit code is %d (%v), want %d", test, code, err, test.code)
		}
	}
}
