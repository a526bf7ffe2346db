package client

import (
	"slices"
	"testing"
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
