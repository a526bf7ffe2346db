package ui

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/api/access/httpguard"
	"pier/api/admin"
	"pier/api/apierr"
	"pier/api/client"
	"pier/api/ui/html"
	"pier/internal/model"
	"pier/internal/oci"
	"pier/internal/pattern"
	"pier/internal/units"
)

const (
	// activityLines is how many audit log lines are read to fill one Activity page.
	activityLines = 1000
	// csvLines is the maximum number of audit log lines in a CSV download.
	csvLines = 10_000
	// eventGap is the time within which similar requests are merged into one event.
	eventGap = time.Minute
)

// activityPages shows the audit log.
type activityPages struct{ *UI }

func (p activityPages) route() {
	p.mux.Handle("GET /-/activity", p.page(needs(httpguard.Manage), p.activity))
	p.mux.Handle("GET /-/activity.csv", p.page(needs(httpguard.Manage), p.activityCSV))
}

// activityRequest builds a request for up to limit audit log lines from the filters in the URL.
func activityRequest(r *http.Request, limit int) (client.AuditRequest, error) {
	query := r.URL.Query()
	req := client.AuditRequest{
		Principal:  strings.TrimSpace(query.Get("who")),
		Repository: strings.TrimSpace(query.Get("repository")),
		Only:       query.Get("only"),
		Limit:      limit,
	}

	// Both dates are in UTC, and are included. The request's Since and Before are exclusive.
	for _, name := range []string{"since", "until", "before"} {
		text := query.Get(name)
		if text == "" {
			continue
		}

		period, err := units.ParsePeriod(text, time.UTC)
		if err != nil {
			refusal := apierr.New(http.StatusBadRequest, apierr.Invalid, "%s %.40q: %v", name, text, err)
			return req, model.Blamef(name, refusal, "want a date such as 2026-12-18")
		}

		switch name {
		case "since":
			req.Since = period.First.Add(-time.Nanosecond)
		case "until":
			req.Before = period.Last.Add(time.Nanosecond)
		case "before":
			req.Before = period.First
		}
	}

	return req, nil
}

// activity shows one page of events from the audit log, newest first.
func (p activityPages) activity(r *http.Request, s *httpguard.Session) (html.Body, error) {
	return p.activityIn(r, s, "")
}

// activityIn is like activity, but shows only what the owners of a namespace may see, unless the namespace is empty.
func (p activityPages) activityIn(
	r *http.Request, s *httpguard.Session, namespace pattern.Namespace,
) (html.Body, error) {
	req, err := activityRequest(r, activityLines)
	if err != nil {
		return nil, err
	}
	req.Namespace = string(namespace)

	audit, err := admin.CallFromPage(p.admin, s.Request, r, client.ReadAudit, req)
	if err != nil {
		return nil, err
	}

	// Only the unfiltered page reloads itself every few seconds. With a filter, each reload could search the whole log.
	unfiltered := s.IsAdmin() && req == client.AuditRequest{Limit: activityLines}

	p.markAttachments(r.Context(), audit.Lines)
	events, olderLines := eventsOf(audit.Lines)
	page := html.Activity{
		Only:        req.Only,
		Who:         req.Principal,
		Repository:  req.Repository,
		Since:       r.FormValue("since"),
		Until:       r.FormValue("until"),
		Events:      events,
		Live:        unfiltered,
		Unreachable: audit.Unreachable,
		Gaps:        audit.Gaps,
		Stale:       audit.Stale,
		LacksPulls:  len(audit.WithoutPulls) > 0 && (req.Only == "pulls" || len(events) == 0),
	}

	if len(olderLines) > 0 || (audit.More && len(audit.Lines) > 0) {
		oldestUsed := audit.Lines[len(olderLines)]
		page.Older = oldestUsed.Time.Format(time.RFC3339Nano)
	}
	return page, nil
}

// markAttachments rewrites the pushes of reports, signatures and other attachments, so that their action is
// "ATTACH KIND" and their digest is that of the image. The audit log itself doesn't tell them from other pushes.
//
// It has to read manifests, so it begins with the newest line, and leaves the lines alone for which it has no time.
func (p activityPages) markAttachments(ctx context.Context, lines []client.AuditLine) {
	began := time.Now()

	for i, line := range slices.Backward(lines) {
		if time.Since(began) > detailTimeout/10 {
			return
		}
		if line.Action != "PUT manifest" || line.Status != http.StatusCreated || line.Restored {
			continue
		}

		display := p.cfg.Images.Inspector.ForDisplay(ctx, oci.Repo(line.Repository))
		subject, kind := display.AttachedTo(oci.Tag(line.Reference), digest.Digest(line.Digest))
		if subject != "" {
			lines[i].Action = "ATTACH " + kind
			lines[i].Reference = ""
			lines[i].Digest = subject.String()
		}
	}
}

// eventsOf merges similar audit log lines, which must be sorted oldest first, into at most PageRows events. It returns
// the events newest first, along with the older lines that didn't fit on the page.
func eventsOf(lines []client.AuditLine) (events []html.Event, olderLines []client.AuditLine) {
	for i, line := range slices.Backward(lines) {
		if line.IsUpload() {
			continue
		}

		event := html.EventOf(line)
		event.Tags = mergeTags(event.Tags, nil)

		similar := slices.IndexFunc(events, func(newer html.Event) bool {
			return isAlike(newer, event) && newer.Time.Sub(event.Time) < eventGap
		})
		if similar >= 0 {
			events[similar].Times++
			events[similar].Tags = mergeTags(event.Tags, events[similar].Tags)
			continue
		}

		if len(events) == PageRows {
			return events, lines[:i+1]
		}
		events = append(events, event)
	}
	return events, nil
}

// isAlike reports whether two events are similar enough to be shown as one.
func isAlike(a, b html.Event) bool {
	if a.Who != b.Who || a.Target != b.Target || a.Restored != b.Restored || a.Incomplete != b.Incomplete {
		return false
	}

	// Failed logins are merged no matter what the client was trying to do.
	if a.Status == http.StatusUnauthorized && b.Status == http.StatusUnauthorized {
		return true
	}

	if a.Action != b.Action || a.Refused() != b.Refused() || a.Repository != b.Repository {
		return false
	}

	// Pushing or pulling one image involves several digests, so digests must match only for other actions.
	isTransfer := !strings.HasPrefix(a.Action, "POST /") && !strings.HasPrefix(a.Action, "DELETE ") &&
		!strings.HasPrefix(a.Action, "ATTACH ")
	return isTransfer || a.Digest == b.Digest
}

// maxEventTags limits how many tags an event shows, because a single admin call can affect thousands.
const maxEventTags = 20

// mergeTags joins two lists of tags and removes duplicates. After maxEventTags tags, it ends the list with an ellipsis.
func mergeTags(before, after []string) []string {
	var out []string
	for _, tag := range slices.Concat(before, after) {
		if slices.Contains(out, tag) {
			continue
		}
		if len(out) == maxEventTags {
			return append(out, "…")
		}
		out = append(out, tag)
	}
	return out
}

// activityCSV exports the audit log with one row per line. If the export is incomplete, its last rows say why.
func (p activityPages) activityCSV(r *http.Request, s *httpguard.Session) (html.Body, error) {
	req, err := activityRequest(r, csvLines)
	if err != nil {
		return nil, err
	}

	audit, err := admin.CallFromPage(p.admin, s.Request, r, client.ReadAudit, req)
	if err != nil {
		return nil, err
	}

	rows := [][]string{{
		"time", "node", "user", "claimed user", "address",
		"action", "status",
		"repository", "tag", "digest", "target", "request",
	}}
	for _, line := range audit.Lines {
		rows = append(rows, []string{
			line.Time.Format(time.RFC3339Nano), line.Node, line.Principal, line.Claimed, line.Address,
			line.Action, strconv.Itoa(line.Status),
			line.Repository, line.Reference, line.Digest, line.Target, line.Request,
		})
	}

	if audit.More {
		rows = append(rows, []string{fmt.Sprintf("only the newest %d lines; `pier audit ls -o json` has all", csvLines)})
	}
	for _, gap := range audit.Gaps {
		rows = append(rows, []string{"incomplete: " + gap.String()})
	}
	if len(audit.Unreachable) > 0 {
		rows = append(rows, []string{"incomplete: no answer from " + strings.Join(audit.Unreachable, ", ")})
	}
	return html.CSV{Name: "activity.csv", Rows: rows}, nil
}
