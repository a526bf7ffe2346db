package ui

import (
	"cmp"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	"pier/api/access"
	"pier/api/admin"
	"pier/api/apierr"
	"pier/api/client"
	"pier/api/html"
)

const (
	activityLines = 1000 // of the audit log, for one page
	csvLines      = 10_000
	eventGap      = time.Minute // similar requests within this time are shown as one event
)

// activityPages shows the audit log.
type activityPages struct{ *UI }

func (p activityPages) route() {
	p.mux.Handle("GET /-/activity", p.page(needs(access.Admin), p.activity))
	p.mux.Handle("GET /-/activity.csv", p.page(needs(access.Admin), p.activityCSV))
}

func activityRequest(r *http.Request, limit int) (client.AuditRequest, error) {
	query := r.URL.Query()
	out := client.AuditRequest{
		Principal: strings.TrimSpace(query.Get("who")), Repository: strings.TrimSpace(query.Get("repository")),
		Only: query.Get("only"), Limit: limit,
	}
	var err error
	if before := query.Get("before"); before != "" {
		if out.Before, err = time.Parse(time.RFC3339Nano, before); err != nil {
			err = apierr.New(400, apierr.Invalid, "invalid before: want a time such as 2026-12-18T17:40:00Z")
		}
	}
	return out, err
}

func (p activityPages) activity(r *http.Request, s *access.Session) (html.Body, error) {
	in, err := activityRequest(r, activityLines)
	if err != nil {
		return nil, err
	}
	page, err := admin.CallFromPage(p.admin, s.Request, r, client.ReadAudit, in)
	if err != nil {
		return nil, err
	}
	out := html.Activity{
		Only: in.Only, Who: in.Principal, Repository: in.Repository, Unreachable: page.Unreachable,
		// A live page reloads every few seconds. With a filter, each reload could search the whole log.
		Live: in == client.AuditRequest{Limit: activityLines},
	}
	events, rest := eventsOf(page.Lines)
	out.Events = events
	if len(rest) > 0 || len(page.Lines) == activityLines {
		out.Older = page.Lines[len(rest)].Time.Format(time.RFC3339Nano)
	}
	return out, nil
}

// eventsOf merges similar lines into events, the newest first, until a page is full. It also returns the older lines
// that are left.
func eventsOf(lines []client.AuditLine) (out []html.Event, rest []client.AuditLine) {
	for rest = lines; len(rest) > 0; rest = rest[:len(rest)-1] {
		next := eventOf(rest[len(rest)-1])
		if strings.Contains(next.Action, " upload") && !next.Refused() {
			continue // the push of the image's manifest is shown instead
		}
		i := slices.IndexFunc(out, func(e html.Event) bool {
			return isAlike(e, next) && e.Time.Sub(next.Time) < eventGap
		})
		if i < 0 && len(out) == PageRows {
			break
		}
		if i < 0 {
			out = append(out, next)
			continue
		}
		out[i].Times++
		out[i].Tags = mergeTags(next.Tags, out[i].Tags)
	}
	return out, rest
}

// isAlike reports whether one event can stand for both. A push or a pull of one image has several digests.
func isAlike(a, b html.Event) bool {
	transfers := !strings.HasPrefix(a.Action, "POST /") && !strings.HasPrefix(a.Action, "DELETE ")
	logins := a.Status == http.StatusUnauthorized && b.Status == a.Status
	return a.Who == b.Who && a.Target == b.Target && (logins ||
		a.Action == b.Action && a.Refused() == b.Refused() && a.Repository == b.Repository &&
			(transfers || a.Digest == b.Digest))
}

// maxEventTags is how many tags an event shows. A call may have thousands.
const maxEventTags = 20

// mergeTags joins two lists without duplicates, up to maxEventTags.
func mergeTags(before, after []string) []string {
	var out []string
	for _, tag := range slices.Concat(before, after) {
		if len(out) == maxEventTags {
			return append(out, "…")
		}
		if !slices.Contains(out, tag) {
			out = append(out, tag)
		}
	}
	return out
}

func eventOf(l client.AuditLine) html.Event {
	e := html.Event{
		Time: l.Time, Who: cmp.Or(l.Principal, l.Address),
		Repository: l.Repository, Digest: l.Digest, Target: cmp.Or(l.Target, l.Claimed), Action: l.Action,
		Status: l.Status, Times: 1, Address: l.Address, Node: l.Node,
	}
	if l.Reference != "" {
		e.Tags = []string{l.Reference}
	}
	// The target of client.DeleteImages is REPOSITORY:TAG,TAG.
	if tags, ok := strings.CutPrefix(l.Target, l.Repository+":"); ok && l.Repository != "" {
		e.Tags, e.Target = mergeTags(strings.Split(tags, ","), nil), ""
	}
	// The target of other calls about an image is REPOSITORY@DIGEST, and for client.SetTags also TAG TAG.
	if image, ok := strings.CutPrefix(l.Target, l.Repository+"@"); ok && l.Repository != "" {
		digest, tags, _ := strings.Cut(image, " ")
		e.Digest, e.Tags, e.Target = digest, mergeTags(strings.Fields(tags), nil), ""
	}
	return e
}

// activityCSV returns the lines of the audit log, not merged into events.
func (p activityPages) activityCSV(r *http.Request, s *access.Session) (html.Body, error) {
	in, err := activityRequest(r, csvLines)
	if err != nil {
		return nil, err
	}
	page, err := admin.CallFromPage(p.admin, s.Request, r, client.ReadAudit, in)
	out := html.CSV{Name: "activity.csv", Rows: [][]string{{
		"time", "node", "user", "claimed user", "address", "action", "status", "repository", "tag", "digest", "target",
		"request",
	}}}
	for _, l := range page.Lines {
		out.Rows = append(out.Rows, []string{
			l.Time.Format(time.RFC3339Nano), l.Node, l.Principal, l.Claimed, l.Address, l.Action, strconv.Itoa(l.Status),
			l.Repository, l.Reference, l.Digest, l.Target, l.Request,
		})
	}
	if len(page.Lines) == csvLines {
		out.Rows = append(out.Rows, []string{fmt.Sprintf("only the newest %d lines; `pier audit` has all", csvLines)})
	}
	if len(page.Unreachable) > 0 {
		out.Rows = append(out.Rows, []string{"incomplete: no answer from " + strings.Join(page.Unreachable, ", ")})
	}
	return out, err
}
