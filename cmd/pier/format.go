package main

import (
	"cmp"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/dustin/go-humanize"
	"github.com/dustin/go-humanize/english"

	"pier/api/client"
	"pier/internal/units"
)

const timeLayout = "2006-01-02 15:04 MST"

func localTime(t time.Time) string { return t.Local().Format(timeLayout) }

// day formats the date of t in the local time zone.
func day(t time.Time) string { return t.Local().Format(time.DateOnly) }

// ago formats a time relative to now, as in "3 hours ago". It shows the zero time as "never".
func ago(t time.Time) string {
	if t.IsZero() {
		return "never"
	}
	return humanize.Time(t)
}

func size(n int64) string { return units.FormatSize(n) }

// counted returns a number with its noun, such as "1 tag" or "2 tags".
func counted(n int, noun string) string { return english.Plural(n, noun, "") }

// userName returns the name to display for the author of a change. Anonymous callers are recorded with an empty name.
func userName(by string) string { return cmp.Or(by, "anonymous") }

func namesOrNone(names []string) string { return cmp.Or(strings.Join(names, ", "), "none") }

// printProperty prints a label and its values, one value per line. It prints nothing if all values are empty.
func printProperty(w io.Writer, label string, values ...string) {
	label += ":"
	for _, value := range values {
		if value != "" {
			fmt.Fprintf(w, "%s\t%s\n", label, singleLine(value))
			label = ""
		}
	}
}

// singleLine collapses white space, so that text from an image can't pose as another row or column of the output.
func singleLine(text string) string { return strings.Join(strings.Fields(text), " ") }

// describeContents returns a phrase such as "3 repositories with 12 tags".
func describeContents(repositories, tags uint64) string {
	return counted(int(repositories), "repository") + " with " + counted(int(tags), "tag")
}

// describeDismissal says in one line who has dismissed a vulnerability, and why.
func describeDismissal(id, pkg string, dismissal client.Dismissal) string {
	author := userName(dismissal.By)
	if dismissal.Author != "" {
		author = fmt.Sprintf("%s (attached by %s)", dismissal.Author, author)
	}

	status := strings.ReplaceAll(dismissal.Status, "_", " ")
	reason := cmp.Or(dismissal.Reason, "no reason given")
	return fmt.Sprintf("%s in %s is dismissed as %s by %s: %s", id, cmp.Or(pkg, "the image"), status, author, reason)
}

// signedBy returns the end of a sentence about an image, such as "is signed by release".
func signedBy(v client.Verification) string {
	switch {
	case len(v.Signers) > 0:
		return "is signed by " + strings.Join(v.Signers, " and ")
	case v.UnknownKey:
		return "is signed with an unknown key"
	}
	return "has no signature"
}
