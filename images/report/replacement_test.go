package report

import (
	"testing"
	"time"

	"pier/fsm"
)

// Each case changes one thing about two scans, of which the second was written and pushed an hour after the first.
func TestEachConditionOfAReplacement(t *testing.T) {
	start := time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)
	scanAt := func(written time.Time) *Attached {
		return &Attached{Report: &Report{Kind: KindScan, Timestamp: written}, By: "ci", Pushed: written}
	}
	copied := func(kind Kind) func(old, next *Attached) {
		return func(old, next *Attached) {
			for _, document := range []*Attached{old, next} {
				document.Kind = kind
				document.By = fsm.ByUpstream + "hub"
			}
		}
	}
	tied := func(delay time.Duration) func(old, next *Attached) {
		return func(_, next *Attached) {
			next.Timestamp = start
			next.Pushed = start.Add(delay)
		}
	}

	for name, test := range map[string]struct {
		change func(old, next *Attached)
		want   bool
	}{
		"a later scan":    {func(_, _ *Attached) {}, true},
		"another kind":    {func(_, next *Attached) { next.Kind = KindSBOM }, false},
		"another name":    {func(_, next *Attached) { next.Name = "other" }, false},
		"another tool":    {func(_, next *Attached) { next.ToolName = "other" }, false},
		"another author":  {func(_, next *Attached) { next.By = "other" }, false},
		"a failure":       {func(_, next *Attached) { next.Failed = true }, false},
		"copied scans":    {copied(KindScan), false},
		"copied SBOMs":    {copied(KindSBOM), true},
		"after pier scan": {func(old, _ *Attached) { old.FromPierScan = true }, false},
		"no date":         {func(_, next *Attached) { next.Timestamp = time.Time{} }, false},
		"postdated":       {func(_, next *Attached) { next.Timestamp = start.Add(2 * time.Hour) }, false},
		"written earlier": {func(_, next *Attached) { next.Timestamp = start.Add(-time.Hour) }, false},
		"tied and prompt": {tied(time.Second), true},
		"tied and late":   {tied(time.Minute), false},
	} {
		old, next := scanAt(start), scanAt(start.Add(time.Hour))
		test.change(old, next)
		old.setTimes(old.Timestamp)
		next.setTimes(next.Timestamp)

		if got := next.replaces(old); got != test.want {
			t.Errorf("%s: replaces = %t, want %t", name, got, test.want)
		}
	}
}
