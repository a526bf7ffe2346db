package security

import (
	"testing"

	"pier/cmd/pier/cli"
	"pier/cmd/pier/scan"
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
		o := &scanOptions{failOn: test.failOn, rejected: test.rejected, statuses: map[scan.Status]int{test.status: 1}}

		code, err := cli.ExitStatus(t.Context(), o.verdict(scan.Skipped{NotStored: test.notStored}))
		if code != test.code {
			t.Errorf("%s: the exit code is %d (%v), want %d", name, code, err, test.code)
		}
	}
}
