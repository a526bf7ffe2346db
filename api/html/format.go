package html

import (
	"fmt"
	"html/template"
	"math"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/dustin/go-humanize"

	"pier/internal/units"
)

// functions are what the templates of a language can call.
func (rd *Renderer) functions(l *locale) template.FuncMap {
	say := l.translate
	return template.FuncMap{
		"t": say,
		"count": func(n any, one, many string) string {
			if s := fmt.Sprint(n); s != "1" {
				return say(many, number(n))
			}
			return say(one)
		},
		"finding":  l.translateFinding,
		"describe": func(e Event) []string { return e.sentence(l) },
		"notice":   func(line Line) string { return line.text(say) },
		"number":   number,
		"bytes":    func(n int64) string { return units.FormatSize(n) },
		"ago":      func(t time.Time) string { return ago(say, time.Since(t)) },
		"lasts":    func(d time.Duration) string { return lasts(say, d) },
		"stamp":    func(t time.Time) string { return t.UTC().Format("2006-01-02 15:04 UTC") },
		"short":    Short,
		"path":     Path,
		"parts":    parts,
		"elements": func(path string) []string { return strings.SplitAfter(path, "/") },
		"commands": commands,
		"program":  func(command string) string { return strings.Fields(command)[0] },
		"pullTag":  pullTag,
		"asset":    func(name string) string { return Assets + name + "?v=" + rd.version },
		"sub":      func(a, b int) int { return a - b },
		"join":     strings.Join,
		"list":     func(v ...string) []string { return v },
		"split":    func(text string) []string { return strings.Split(text, "`") }, // every second part is a command
		"isOdd":    func(i int) bool { return i%2 == 1 },
		"architectures": func(platforms []string) string {
			return strings.ReplaceAll(strings.Join(platforms, ", "), "linux/", "")
		},
		"sentence": func(text string) string { // the API's messages begin in lower case
			_, size := utf8.DecodeRuneInString(text)
			return strings.ToUpper(text[:size]) + text[size:]
		},
		"percentDone": percentDone,
		"minutesLeft": minutesLeft,
		"signedOf":    signedOf,
		"shares":      shares,
		"position":    func(i int) int { return 30 + 60*i }, // the x coordinate of node i in the picture of the cluster
		"clip":        clip,
		"initial":     func(name string) string { return string([]rune(name)[:1]) },
		"keyword": func(command string) []string {
			word, rest, _ := strings.Cut(command, " ")
			if word == "" || strings.ToUpper(word) != word || strings.Trim(word, "ABCDEFGHIJKLMNOPQRSTUVWXYZ") != "" {
				return []string{"", command}
			}
			return []string{word, " " + rest}
		},
	}
}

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

// ago says how long ago something was, in the largest unit that fits.
func ago(say func(string, ...any) string, d time.Duration) string {
	const day = 24 * time.Hour
	for _, u := range []struct {
		from, unit time.Duration
		text       string
	}{
		{2 * 365 * day, 365 * day, "%d years ago"}, {60 * day, 30 * day, "%d months ago"},
		{21 * day, 7 * day, "%d weeks ago"}, {2 * day, day, "%d days ago"},
		{time.Hour, time.Hour, "%d h ago"}, {time.Minute, time.Minute, "%d min ago"},
	} {
		if d >= u.from {
			return say(u.text, int(d/u.unit))
		}
	}
	return say("just now")
}

// lasts formats a duration in hours, or in days from 48 hours on.
func lasts(say func(string, ...any) string, d time.Duration) string {
	if d >= 48*time.Hour {
		return say("%d days", int(d/(24*time.Hour)))
	}
	return say("%d hours", int(d/time.Hour))
}

// Short returns the first 12 hex digits of a digest.
func Short(digest string) string {
	_, hex, _ := strings.Cut(digest, ":")
	return hex[:min(len(hex), 12)]
}

// clip shortens the name of a node. It keeps the end, in which the names of nodes often differ.
func clip(name string) string {
	if r := []rune(name); len(r) > 9 {
		return string(r[:3]) + "…" + string(r[len(r)-5:])
	}
	return name
}

// part is a piece of a name. Class is its CSS class: found (matches the search), last (last path element) or soft.
type part struct{ Class, Text string }

// parts splits a repository's name around the search text, or else before its last path element.
func parts(name, query string) []part {
	query = strings.ToLower(query)
	if i := strings.Index(strings.ToLower(name), query); i >= 0 && query != "" {
		end := i + len(query)
		return []part{{"soft", name[:i]}, {"found", name[i:end]}, {"soft", name[end:]}}
	}
	i := strings.LastIndexByte(name, '/') + 1
	return []part{{"soft", name[:i]}, {"last", name[i:]}}
}

// share is a part of a bar, in percent.
type share struct {
	Start, Width string
	Known        bool
}

// shares returns how much of an image each layer takes.
func shares(layers []Layer) (out []share) {
	var total, start int64
	for _, l := range layers {
		total += l.Bytes
	}
	percent := func(n int64) string { return fmt.Sprintf("%.2f%%", 100*float64(n)/float64(total)) }
	for _, l := range layers {
		if l.Bytes > 0 {
			out = append(out, share{percent(start), percent(l.Bytes), l.Known})
			start += l.Bytes
		}
	}
	return out
}
