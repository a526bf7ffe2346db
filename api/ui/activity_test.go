package ui

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"pier/api/client"
)

// When a visitor pages through the Activity list, each event appears on exactly one page.
func TestActivityPagesListEachEventOnce(t *testing.T) {
	var lines []client.AuditLine
	now := time.Now()
	for i := range 300 {
		repo := fmt.Sprint("app", i/3)
		lines = append(lines, client.AuditLine{
			Time: now.Add(time.Duration(i) * time.Second), Principal: "ci",
			Action: []string{"PUT upload", "PUT manifest"}[min(i%3, 1)],
			Status: 201, Repository: repo, Reference: []string{"", "1.0", "latest"}[i%3],
		})
	}

	for want := 100; want > 0; {
		events, rest := eventsOf(lines)
		for _, e := range events {
			if want--; e.Repository != fmt.Sprint("app", want) || strings.Join(e.Tags, " ") != "1.0 latest" || e.Refused() {
				t.Fatalf("event %d = %+v, want a successful push of 1.0 and latest to the repository with that number", want, e)
			}
		}

		if lines = rest; len(events) != PageRows {
			t.Fatalf("a page has %d events, want %d", len(events), PageRows)
		}
	}

	if events, _ := eventsOf(lines); len(events) != 0 {
		t.Errorf("events after the last page = %+v, want none", events)
	}
}

func TestMergeTagsMarksOnlyOmittedTags(t *testing.T) {
	var full []string
	for i := range maxEventTags {
		full = append(full, strconv.Itoa(i))
	}

	if got := mergeTags(full, full); !slices.Equal(got, full) {
		t.Errorf("merging duplicate tags into a full list = %q, want %q", got, full)
	}

	want := slices.Concat(full, []string{"…"})
	if got := mergeTags(full, []string{"new"}); !slices.Equal(got, want) {
		t.Errorf("merging a new tag into a full list = %q, want %q", got, want)
	}
}
