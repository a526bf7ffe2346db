package client

import (
	"slices"
	"testing"
	"time"
)

func TestMergeFindingsShowsEachMessageAndRemedyOnce(t *testing.T) {
	got := MergeFindings([]Finding{
		{Node: "a", Check: "disk", Message: "1 MB free", Remedy: "delete"},
		{Node: "a", Check: "clock", Message: "late", Remedy: "synchronize"},
		{Node: "b", Check: "disk", Message: "2 MB free", Remedy: "delete"},
		{Node: "c", Check: "disk", Message: "1 MB free", Remedy: "delete"},
	})

	want := []Finding{
		{Node: "a, c", Check: "disk", Message: "1 MB free"},
		{Node: "b", Check: "disk", Message: "2 MB free", Remedy: "delete"},
		{Node: "a", Check: "clock", Message: "late", Remedy: "synchronize"},
	}
	if !slices.Equal(got, want) {
		t.Errorf("the merged findings are %+v, want %+v", got, want)
	}
}

func TestMergeFindingsPutsTheWorstFirst(t *testing.T) {
	var got []string
	for _, finding := range MergeFindings([]Finding{
		Fine("clock", "agrees"),
		Warning("backup", "never", "back up"),
		Problem("webhook deploy", "fails", "test it"),
		Problem("reach", "does not answer", "start it"),
		Critical("certificate", "expired", "renew it"),
	}) {
		got = append(got, string(finding.Check))
	}

	if want := []string{"certificate", "reach", "webhook deploy", "backup", "clock"}; !slices.Equal(got, want) {
		t.Errorf("the order of the checks is %q, want %q", got, want)
	}
}

func TestMergeFindingsJoinsWorkThatFailsAlikeOnSeveralNodes(t *testing.T) {
	failing := func(node string, since time.Time) Finding {
		return Finding{Node: node, FailingSince: since, Message: "failing since " + since.Format(time.RFC3339) + ": down"}
	}
	early := time.Date(2027, 1, 4, 12, 0, 0, 0, time.UTC)

	got := MergeFindings([]Finding{failing("a", early.Add(time.Minute)), failing("b", early)})
	if want := []Finding{failing("a, b", early)}; !slices.Equal(got, want) {
		t.Errorf("the merged findings are %+v, want %+v", got, want)
	}
}
