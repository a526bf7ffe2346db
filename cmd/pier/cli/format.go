package cli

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

// FormatTime formats t in the local time zone, to the minute.
func FormatTime(t time.Time) string { return units.FormatTime(t.Local()) }

// FormatTimeWithSeconds is like FormatTime, to the second.
func FormatTimeWithSeconds(t time.Time) string { return units.FormatTimeWithSeconds(t.Local()) }

// FormatDay formats the date of t in the local time zone.
func FormatDay(t time.Time) string { return t.Local().Format(time.DateOnly) }

// Ago formats a time relative to now, as in "3 hours ago". It shows the zero time as "never".
func Ago(t time.Time) string {
	if t.IsZero() {
		return "never"
	}
	return humanize.Time(t)
}

// FormatSize formats a number of bytes with a unit.
func FormatSize(n int64) string { return units.FormatSize(n) }

// Counted returns a number with its noun, such as "1 tag" or "2 tags".
func Counted(n int, noun string) string { return english.Plural(n, noun, "") }

// UserName returns the name to display for the author of a change. Anonymous callers are recorded with an empty name.
func UserName(by string) string { return cmp.Or(by, "anonymous") }

// NamesOrNone joins the names with commas, or returns "none" if there are no names.
func NamesOrNone(names []string) string { return cmp.Or(strings.Join(names, ", "), "none") }

// PrintProperty prints a label and its values, one value per line. It prints nothing if all values are empty.
func PrintProperty(w io.Writer, label string, values ...string) {
	label += ":"
	for _, value := range values {
		if value != "" {
			fmt.Fprintf(w, "%s\t%s\n", label, SingleLine(value))
			label = ""
		}
	}
}

// SingleLine collapses white space, so that text from an image can't pose as another row or column of the output.
func SingleLine(text string) string { return strings.Join(strings.Fields(text), " ") }

// DescribeContents returns a phrase such as "3 repositories with 12 tags".
func DescribeContents(repositories, tags uint64) string {
	return Counted(int(repositories), "repository") + " with " + Counted(int(tags), "tag")
}

// DescribeDismissal says in one line who has dismissed a vulnerability, and why.
func DescribeDismissal(id, pkg string, dismissal client.Dismissal) string {
	author := UserName(dismissal.By)
	if dismissal.Author != "" {
		author = fmt.Sprintf("%s (attached by %s)", dismissal.Author, author)
	}

	status := strings.ReplaceAll(dismissal.Status, "_", " ")
	reason := cmp.Or(dismissal.Reason, "no reason given")
	return fmt.Sprintf("%s in %s is dismissed as %s by %s: %s", id, cmp.Or(pkg, "the image"), status, author, reason)
}

// SignedBy returns the end of a sentence about an image, such as "is signed by release".
func SignedBy(v client.Verification) string {
	switch {
	case len(v.Signers) > 0:
		return "is signed by " + strings.Join(v.Signers, " and ")
	case v.UnknownKey:
		return "is signed with an unknown key"
	case v.NotVerified:
		return "is not verified: Pier can't check its Notation signature"
	}
	return "has no signature"
}
