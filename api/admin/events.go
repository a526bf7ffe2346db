package admin

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"strconv"
	"strings"
	"time"

	"pier/api/access/auth"
	"pier/api/access/httpguard"
	"pier/api/apierr"
	"pier/api/client"
	"pier/api/request"
	"pier/fsm"
	"pier/images"
	"pier/images/mirror"
	"pier/images/propose"
	"pier/images/webhook"
	"pier/internal/limits"
	"pier/internal/model"
	"pier/internal/oci"
	"pier/internal/units"
)

const (
	// eventPageSize is how many events are read for one page. Filtering may make the page shorter.
	eventPageSize = 1000
	// maxStreamDuration is how long an event stream stays open. The limit keeps a stream from outliving the caller's
	// token.
	maxStreamDuration = 5 * time.Minute
	// keepAlive is the interval at which a stream sends a comment line to keep its connection open.
	keepAlive = 15 * time.Second
)

// events serves the log of changes to tags and repositories, either in pages or as a stream.
type events struct {
	state   *fsm.State
	mirror  *mirror.Mirror
	streams *limits.Pool
}

func newEvents(state *fsm.State, m *mirror.Mirror) events {
	streams := &limits.Pool{Size: auth.MaxEventStreams, Queue: auth.MaxEventStreams, Wait: time.Second}
	return events{state: state, mirror: m, streams: streams}
}

func (es events) routes() []route {
	return []route{
		callRoute(client.ListEvents, latest(es.list)),
		{method: http.MethodGet, path: client.PathEventStream, serve: es.serveStream},
	}
}

// eventsAfter returns the sequence number after which to start reading events. The position is given by cursor or, if
// that is empty, by since, which is a duration such as "2h". If both are empty, reading starts at the oldest event.
// completeAfter returns the position after which none of the reader's events has been discarded.
func eventsAfter(
	ctx context.Context, s *httpguard.Session, state *fsm.State, cursor, since string,
	completeAfter func(fsm.EventRange) uint64,
) (uint64, error) {
	ctx, cancel := context.WithTimeout(ctx, maxWait)
	defer cancel()

	prefix, err := state.EventPrefix(ctx)
	if err != nil {
		return 0, err
	}

	_, retained, err := state.Events(0, 0)
	if err != nil {
		return 0, err
	}
	oldest := completeAfter(retained)

	switch {
	case cursor == client.CursorNow:
		return retained.Last, nil
	case cursor != "":
		return parseEventCursor(cursor, prefix, oldest)
	case since == "":
		return oldest, nil
	}

	start, err := units.ParseSince(since, time.Now())
	if err != nil {
		return 0, model.Blamef("since", invalidf("since: %v", err), "want a duration such as 10m, 12h or 3d")
	}

	after, err := state.LastEventBefore(start)
	if after < oldest {
		s.Warn("older events have been dropped, so the beginning of this period may be missing")
	}
	return max(after, oldest), err
}

// parseEventCursor returns the sequence number in a cursor. A cursor is either a bare number, or an event ID, which
// must begin with this cluster's prefix.
func parseEventCursor(cursor, prefix string, oldest uint64) (uint64, error) {
	prefixLen := strings.LastIndexByte(cursor, '-') + 1
	sequence, err := strconv.ParseUint(cursor[prefixLen:], 10, 63)
	if err != nil {
		return 0, invalidf("%.40q is not the ID of an event", cursor)
	}

	if prefixLen > 0 && cursor[:prefixLen] != prefix {
		return 0, errGone("is from another cluster, or from before a restore", prefix, oldest)
	}
	return sequence, nil
}

// errGone returns the error for a cursor that can no longer be used. The message tells the client where to resume.
func errGone(why, prefix string, oldest uint64) error {
	return apierr.New(http.StatusGone, apierr.Invalid,
		"the cursor %s; to start at the oldest retained event, use the cursor %s%d", why, prefix, oldest)
}

// eventReader pages through the events that match a filter and that one caller is allowed to see.
type eventReader struct {
	state  *fsm.State
	caller *httpguard.Session
	filter fsm.EventFilter
	prefix string // the part of an event ID that identifies this cluster
	after  uint64 // the sequence number of the last event that was read
}

// open validates a request, and returns a reader that starts at the requested position.
func (es events) open(ctx context.Context, s *httpguard.Session, in client.EventsRequest) (*eventReader, error) {
	filter := fsm.EventFilter{
		Repositories: strings.Fields(in.Repositories),
		Tags:         strings.Fields(in.Tags),
		Types:        webhook.ExpandEventTypes(strings.Fields(in.Types)),
	}
	if err := filter.Check(); err != nil {
		return nil, invalid(err)
	}
	if err := filter.CheckCost(); err != nil && s.IsTenant() {
		return nil, invalid(err)
	}
	if err := es.mirror.Upstreams().CheckPatterns(filter.Repositories...); err != nil {
		return nil, err
	}

	reader := &eventReader{state: es.state, caller: s, filter: filter}

	var err error
	reader.after, err = eventsAfter(ctx, s, es.state, in.After, in.Since, reader.completeAfter)
	if err != nil {
		return nil, err
	}

	reader.prefix, err = es.state.EventPrefix(ctx)
	return reader, err
}

// completeAfter returns the position after which no event has been discarded that the reader would have shown.
func (r *eventReader) completeAfter(retained fsm.EventRange) uint64 {
	selected := retained.CompleteAfter(r.filter.Prefixes()...)
	if selected == 0 {
		return 0
	}
	return min(selected, retained.CompleteAfter(r.caller.PullPrefixes()...))
}

// next returns the next page of events. It fails with status 410 if some of those events have already been discarded.
func (r *eventReader) next() (client.Events, error) {
	batch, retained, err := r.state.Events(r.after, eventPageSize)
	if err != nil {
		return client.Events{}, err
	}
	if oldest := r.completeAfter(retained); oldest > r.after {
		return client.Events{}, errGone("is too old", r.prefix, oldest)
	}

	teams, err := readEarlierTeams(r.state, r.caller, batch)
	if err != nil {
		return client.Events{}, err
	}

	matching := []client.Event{}
	for _, event := range batch {
		r.after = event.Sequence

		event, hasNews := event.For("")
		redacted, visible := r.redact(event, teams)
		if hasNews && visible && r.filter.Matches(redacted) {
			matching = append(matching, clientEvent(r.cursor(), redacted))
		}
	}
	return client.Events{Events: matching, Next: r.cursor(), More: r.after < retained.Last}, nil
}

func clientEvent(id string, e fsm.Event) client.Event {
	return client.Event{
		ID:           id,
		Sequence:     e.Sequence,
		Type:         e.Type,
		Time:         e.Time.UTC(),
		By:           e.By,
		Repository:   string(e.Repo),
		To:           string(e.To),
		Tag:          string(e.Tag),
		Digest:       string(e.Digest),
		Previous:     string(e.Previous),
		MediaType:    e.MediaType,
		Size:         e.Size,
		Subject:      string(e.Subject),
		ArtifactType: e.ArtifactType,
		Restored:     e.Restored,
		Findings:     clientFindings(e.Findings),
	}
}

func clientFindings(f *fsm.NewFindings) *client.NewFindings {
	if f == nil {
		return nil
	}

	return &client.NewFindings{
		Severity:  f.New.Worst(),
		New:       f.New.ByName(),
		Total:     f.Total.ByName(),
		Worst:     convertAll(f.Worst, clientNewFinding),
		Tags:      toStrings(f.Tags),
		MoreTags:  f.MoreTags,
		Platform:  f.Platform,
		InUse:     f.Places,
		MoreInUse: f.MorePlaces,
		FirstScan: f.IsFirstScan,
		Scanner:   f.Tool,
		Report:    f.Report.String(),
	}
}

func clientNewFinding(f fsm.Finding) client.NewFinding {
	return client.NewFinding{
		ID:           f.ID,
		Severity:     f.Severity,
		Previous:     f.Previous,
		Package:      f.Package,
		Version:      f.Version,
		Fixed:        f.Fixed,
		NewlyFixable: f.IsNewlyFixable(),
	}
}

// cursor returns the ID of the last event that was read, from which a client can resume.
func (r *eventReader) cursor() string {
	return r.prefix + strconv.FormatUint(r.after, 10)
}

// redact clears the fields of an event that the caller may not see, and reports whether to show the event at all.
//
// Seeing the digest of a replaced or deleted image requires the push permission, because a client that knows the digest
// can still pull the image. The same rule applies to a tag's history.
func (r *eventReader) redact(e fsm.Event, teams earlierTeams) (_ fsm.Event, visible bool) {
	e, visible = e.Restrict(func(repo oci.Repo) bool { return r.caller.MayPull(repo) && !teams.hide(repo, e) })
	if e.Repo == "" {
		return e, visible // A rename is still shown if the caller may see the new name.
	}

	if e.Findings != nil && !r.caller.SeesInUse() {
		findings := *e.Findings
		findings.Places = nil
		findings.MorePlaces = false
		e.Findings = &findings
	}

	if r.caller.MayPush(e.Repo) {
		return e, true
	}

	e.Previous = ""
	return e, !images.RevealsOldDigest(r.state, e)
}

func (es events) list(ctx context.Context, s *httpguard.Session, in client.EventsRequest) (client.Events, error) {
	r, err := es.open(ctx, s, in)
	if err != nil {
		return client.Events{}, err
	}
	return r.next()
}

func (es events) serveStream(a *Admin, w http.ResponseWriter, r *http.Request) error {
	info := request.Of(w)
	info.Object.Action = client.Prefix + client.PathEventStream

	required := httpguard.Permission{Need: needs[client.LoggedIn]}
	s, err := a.access.Authorize(info, r, required)
	if err != nil {
		return a.access.Challenge(r, err, required)
	}

	err = es.stream(a, w, r, s)
	return a.access.Challenge(r, err, required)
}

// stream responds to an authorized request with a stream of server-sent events.
func (es events) stream(a *Admin, w http.ResponseWriter, r *http.Request, s *httpguard.Session) error {
	ctx := r.Context()
	in, err := readStreamRequest(r)
	if err != nil {
		return err
	}

	if err := s.Wait(ctx, propose.LatestOrStale); err != nil {
		return err
	}

	reader, err := es.open(ctx, s, in)
	if err != nil {
		return err
	}

	slot, err := es.streams.Acquire(ctx, s.Request.Source, 1, nil)
	if err != nil {
		return err
	}
	defer slot.Release()

	// Stop counting toward the limit on concurrent requests, or the stream would keep others waiting for minutes.
	s.Request.Leave()

	w.Header().Set("Content-Type", "text/event-stream")
	w.Header().Set("Cache-Control", "no-store")
	w.Header().Set("X-Accel-Buffering", "no")

	err = reader.send(ctx, a, s.Request)
	if s.Request.Answered() {
		return nil // It is too late to send an error. The client will get it when it reconnects.
	}
	return err
}

// readStreamRequest decodes the request for an event stream. The Last-Event-ID header of a reconnecting client
// overrides the position in the query. Without any position, the stream starts with the next new event.
func readStreamRequest(r *http.Request) (client.EventsRequest, error) {
	data, err := readRequest(r, maxRequest)
	if err != nil {
		return client.EventsRequest{}, err
	}

	var in client.EventsRequest
	if err := decode(data, &in); err != nil {
		return client.EventsRequest{}, err
	}

	in.After = cmp.Or(r.Header.Get("Last-Event-ID"), in.After)
	if in.After == "" && in.Since == "" {
		in.After = client.CursorNow
	}
	return in, nil
}

// send writes events to w as they happen. It returns when maxStreamDuration has passed, the caller is no longer
// authorized, the client disconnects, or the node loses its lease or shuts down.
func (r *eventReader) send(ctx context.Context, a *Admin, w *request.Info) error {
	ctx, cancel := context.WithTimeout(ctx, maxStreamDuration)
	defer cancel()

	keepAlives := time.NewTicker(keepAlive)
	defer keepAlives.Stop()

	lastID := ""
	for {
		changed := r.state.Changed() // Subscribe before reading, so that no event is missed.
		if err := r.caller.AwaitLease(ctx); err != nil {
			return err
		}
		if err := r.caller.Who().Permissions.Recheck(); err != nil {
			return err
		}

		slot, err := a.takeSlot(ctx, r.caller, client.LoggedIn)
		if err != nil {
			return err
		}

		page, err := r.next()
		slot.ReleaseAndRest()
		if err != nil {
			return err
		}

		if err := writeAndFlush(w, encodeEvents(page, lastID)); err != nil {
			return err
		}
		lastID = page.Next

		if page.More {
			changed = closedChannel() // Continue with the next page at once.
		}

		isOpen, err := awaitChange(ctx, w, changed, keepAlives.C)
		if err != nil || !isOpen {
			return err
		}
	}
}

// encodeEvents formats a page as server-sent events. lastID is the last ID that the client has received. If the page's
// cursor is beyond the last ID sent, for example because events were filtered out, encodeEvents appends a message that
// contains only an ID, to advance the client's cursor.
func encodeEvents(page client.Events, lastID string) []byte {
	var text []byte
	for _, event := range page.Events {
		data, _ := json.Marshal(event) // This can't fail: an event has only strings, numbers and a time.
		text = fmt.Appendf(text, "id: %s\ndata: %s\n\n", event.ID, data)
		lastID = event.ID
	}

	if lastID != page.Next {
		text = fmt.Appendf(text, "id: %s\n\n", page.Next)
	}
	return text
}

// awaitChange sends keep-alive comments until changed is closed. It returns false if the stream must end first.
func awaitChange(
	ctx context.Context, w *request.Info, changed <-chan struct{}, keepAlives <-chan time.Time,
) (isOpen bool, err error) {
	for {
		select {
		case <-changed:
			return true, nil
		case <-keepAlives:
			if err := writeAndFlush(w, []byte(": still here\n\n")); err != nil {
				return false, err
			}
		case <-request.Stopping(ctx):
			return false, nil
		case <-ctx.Done():
			return false, nil
		}
	}
}

func writeAndFlush(w *request.Info, text []byte) error {
	if len(text) == 0 {
		return nil
	}

	if _, err := w.Write(text); err != nil {
		return err
	}
	w.Flush()
	return nil
}

func closedChannel() <-chan struct{} {
	c := make(chan struct{})
	close(c)
	return c
}
