package html

import (
	"fmt"
	"html/template"
	"math"
	"net/url"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/dustin/go-humanize"

	"pier/internal/markdown"
	"pier/internal/shell"
	"pier/internal/units"
)

// functions returns the functions that templates can call, with translations taken from the given locale.
func (rd *Renderer) functions(l *locale) template.FuncMap {
	return template.FuncMap{
		// These functions produce text in the visitor's language.
		"t":        l.translate,
		"count":    l.count,
		"finding":  l.translateFinding,
		"describe": func(e Event) []string { return e.sentence(l) },
		"notice":   func(line Line) string { return line.text(l) },
		"ago":      func(t time.Time) string { return l.ago(time.Since(t)) },
		"tagList":  l.tagList,
		"lasts":    l.duration,

		"ruleInputs": l.ruleInputs,

		// These functions format values the same way in every language.
		"number":        number,
		"bytes":         func(n int64) string { return units.FormatSize(n) },
		"stamp":         func(t time.Time) string { return units.FormatTime(t.UTC()) },
		"short":         Short,
		"architectures": architectures,
		"sentence":      capitalize,
		"markdown":      markdown.Render,
		"clip":          clip,
		"initial":       func(name string) string { return string([]rune(name)[:1]) },

		// These functions split a string into pieces that get their own markup.
		"parts":    parts,
		"elements": func(path string) []string { return strings.SplitAfter(path, "/") },
		"split":    splitCode,
		"keyword":  splitKeyword,

		// These functions build URLs and pull commands.
		"path":       Path,
		"pathEscape": url.PathEscape,
		"asset":      func(name string) string { return Assets + name + "?v=" + rd.version },
		"commands":   commands,
		"program":    func(command string) string { return strings.Fields(command)[0] },
		"pullTag":    pullTag,
		"quote":      shell.Quote,

		// These functions compute the data for status indicators and diagrams.
		"percentDone": percentDone,
		"minutesLeft": minutesLeft,
		"signedOf":    signedOf,
		"shares":      shares,
		"position":    nodeCenter,

		// These are basic operations that the template language lacks.
		"sub":   func(a, b int) int { return a - b },
		"isOdd": func(i int) bool { return i%2 == 1 },
		"join":  strings.Join,
		"list":  func(items ...string) []string { return items },
	}
}

// count translates the singular text if n is 1. Otherwise it translates the plural text, and inserts n for its %s.
func (l *locale) count(n any, singular, plural string) string {
	if fmt.Sprint(n) == "1" {
		return l.translate(singular)
	}
	return l.translate(plural, number(n))
}

// architectures joins platform names into a compact list by dropping the usual "linux/" prefix.
func architectures(platforms []string) string {
	return strings.ReplaceAll(strings.Join(platforms, ", "), "linux/", "")
}

// capitalize converts the first letter to upper case, so that an API message can be shown as a sentence.
func capitalize(text string) string {
	_, size := utf8.DecodeRuneInString(text)
	return strings.ToUpper(text[:size]) + text[size:]
}

// splitCode splits a string at its backticks. The pieces at odd indexes are code, and the others are prose.
func splitCode(text string) []string {
	return strings.Split(text, "`")
}

// splitKeyword splits a build step into its Dockerfile keyword, such as RUN, and the rest. The first element is empty
// if the step doesn't start with an upper-case word.
func splitKeyword(step string) []string {
	word, rest, _ := strings.Cut(step, " ")
	isKeyword := word != "" && strings.Trim(word, "ABCDEFGHIJKLMNOPQRSTUVWXYZ") == ""
	if !isKeyword {
		return []string{"", step}
	}
	return []string{word, " " + rest}
}

// nodeWidth is the horizontal space for each node in the cluster diagram, in SVG units.
const nodeWidth = 60

// nodeCenter returns the x coordinate of the node with the given index in the cluster diagram.
func nodeCenter(index int) int {
	return nodeWidth*index + nodeWidth/2
}

// number formats an integer with thousands separators.
func number(n any) string {
	switch n := n.(type) {
	case int:
		return humanize.Comma(int64(n))
	case int64:
		return humanize.Comma(n)
	case uint64:
		return humanize.Comma(int64(min(n, math.MaxInt64)))
	}
	return fmt.Sprint(n)
}

const day = 24 * time.Hour

// ago formats an age as a phrase such as "3 weeks ago", rounding down.
func (l *locale) ago(age time.Duration) string {
	const (
		week  = 7 * day
		month = 30 * day
		year  = 365 * day
	)

	switch {
	case age >= 2*year:
		return l.translate("%d years ago", int(age/year))
	case age >= 2*month:
		return l.translate("%d months ago", int(age/month))
	case age >= 3*week:
		return l.translate("%d weeks ago", int(age/week))
	case age >= 2*day:
		return l.translate("%d days ago", int(age/day))
	case age >= time.Hour:
		return l.translate("%d h ago", int(age/time.Hour))
	case age >= time.Minute:
		return l.translate("%d min ago", int(age/time.Minute))
	default:
		return l.translate("just now")
	}
}

// duration formats a duration in whole hours, or in whole days if it is at least two days long.
func (l *locale) duration(d time.Duration) string {
	if d >= 2*day {
		return l.translate("%d days", int(d/day))
	}
	return l.translate("%d hours", int(d/time.Hour))
}

// Short abbreviates a digest of the form ALGORITHM:HEX to its first 12 hex digits.
func Short(digest string) string {
	_, hex, _ := strings.Cut(digest, ":")
	return hex[:min(len(hex), 12)]
}

// clip shortens a node name to nine characters. It cuts out the middle, because node names often differ only at the
// end.
func clip(name string) string {
	if r := []rune(name); len(r) > 9 {
		return string(r[:3]) + "…" + string(r[len(r)-5:])
	}
	return name
}

// part is a piece of a name with its own style. Class is "found" for text that matches the search, "last" for the last
// path element, and "soft" for the rest.
type part struct{ Class, Text string }

// parts splits a name for highlighting. It highlights the search text if the name contains it, and otherwise the last
// path element.
func parts(name, query string) []part {
	query = strings.ToLower(query)
	if i := strings.Index(strings.ToLower(name), query); i >= 0 && query != "" {
		end := i + len(query)
		return []part{{"soft", name[:i]}, {"found", name[i:end]}, {"soft", name[end:]}}
	}

	i := strings.LastIndexByte(name, '/') + 1
	return []part{{"soft", name[:i]}, {"last", name[i:]}}
}

// share is one layer's segment of the bar that visualizes the size of an image.
type share struct {
	// Start and Width are percentages of the bar's length, such as "12.50%".
	Start, Width string
	// Known reports whether the previous image has this layer too.
	Known bool
}

// shares returns a bar segment for each non-empty layer, in proportion to the layer's size.
func shares(layers []Layer) []share {
	var total int64
	for _, layer := range layers {
		total += layer.Bytes
	}

	percent := func(size int64) string {
		return fmt.Sprintf("%.2f%%", 100*float64(size)/float64(total))
	}

	var segments []share
	var start int64
	for _, layer := range layers {
		if layer.Bytes > 0 {
			segments = append(segments, share{Start: percent(start), Width: percent(layer.Bytes), Known: layer.Known})
			start += layer.Bytes
		}
	}
	return segments
}
