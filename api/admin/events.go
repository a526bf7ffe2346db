package admin

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"strconv"
	"strings"
	"time"

	"pier/api/access"
	"pier/api/apierr"
	"pier/api/client"
	"pier/api/request"
	"pier/fsm"
	"pier/images"
	"pier/images/inspect"
	"pier/images/webhook"
	"pier/internal/limits"
	"pier/internal/units"
)

const (
	// eventPageSize is how many events one answer looks at.
	eventPageSize = 1000
	// maxStreams limits the streams of a node. One client gets at most half of them.
	maxStreams = 256
	// A stream ends after maxStreamDuration, so that it doesn't outlive its token. It is never silent for longer than
	// keepAlive.
	maxStreamDuration, keepAlive = 5 * time.Minute, 15 * time.Second
)

// events lists and streams the changes of tags and repositories.
type events struct {
	state   *fsm.State
	streams *limits.Pool
}

func newEvents(state *fsm.State) events {
	return events{state: state, streams: &limits.Pool{Size: maxStreams, Queue: maxStreams, Wait: time.Second}}
}

func (es events) routes() []route {
	return []route{
		callRoute(client.ListEvents, latest(es.list)),
		{method: http.MethodGet, path: client.PathEventStream, serve: es.serveStream},
	}
}

// eventsAfter returns the number of the event after which a request begins: by a cursor, or else by a time such as 2h.
func eventsAfter(ctx context.Context, state *fsm.State, cursor, since string) (uint64, error) {
	ctx, cancel := context.WithTimeout(ctx, maxWait)
	defer cancel()
	prefix, prefixErr := state.EventPrefix(ctx)
	_, kept, err := state.Events(0, 0)
	if err := errors.Join(prefixErr, err); err != nil {
		return 0, err
	}
	switch {
	case cursor == client.CursorNow:
		return kept.Last, nil
	case cursor == "" && since == "":
		return kept.First - 1, nil
	case cursor == "":
		d, err := units.ParsePositiveDuration(since)
		if err != nil {
			return 0, invalid(errors.New("--since: want a time such as 10m, 12h or 3d"))
		}
		return state.LastEventBefore(time.Now().Add(-d))
	}
	at := strings.LastIndexByte(cursor, '-') + 1
	n, err := strconv.ParseUint(cursor[at:], 10, 63)
	if err != nil {
		return 0, invalid(fmt.Errorf("%.40q is not the ID of an event", cursor))
	}
	if at > 0 && cursor[:at] != prefix {
		return 0, errGone("is from another cluster, or from before a restore", prefix, kept)
	}
	return n, nil
}

func errGone(why, prefix string, kept fsm.EventRange) error {
	return apierr.New(http.StatusGone, apierr.Invalid, "the cursor %s; the oldest events follow the cursor %s%d",
		why, prefix, kept.First-1)
}

// eventReader reads the events that one caller may see.
type eventReader struct {
	state  *fsm.State
	caller *access.Session
	filter fsm.EventFilter
	prefix string
	after  uint64
}

func (es events) open(ctx context.Context, s *access.Session, in client.EventsRequest) (r *eventReader, err error) {
	r = &eventReader{state: es.state, caller: s, filter: fsm.EventFilter{
		Repositories: strings.Fields(in.Repositories), Tags: strings.Fields(in.Tags),
		Types: webhook.ExpandEventTypes(strings.Fields(in.Types)),
	}}
	if err := r.filter.Check(); err != nil {
		return nil, invalid(err)
	}
	if r.after, err = eventsAfter(ctx, es.state, in.After, in.Since); err == nil {
		r.prefix, err = es.state.EventPrefix(ctx)
	}
	return r, err
}

// next returns the next page.
func (r *eventReader) next() (client.Events, error) {
	all, kept, err := r.state.Events(r.after, eventPageSize)
	if err == nil && kept.First > r.after+1 {
		err = errGone("is too old", r.prefix, kept)
	}
	out := client.Events{Events: []client.Event{}}
	for _, e := range all {
		r.after = e.Sequence
		if e, visible := r.redact(e); visible && r.filter.Matches(e) {
			out.Events = append(out.Events, client.Event{
				ID: r.cursor(), Sequence: e.Sequence, Type: e.Type, Time: e.Time.UTC(), By: e.By, Repository: string(e.Repo),
				To: string(e.To), Tag: string(e.Tag), Digest: string(e.Digest), Previous: string(e.Previous),
				MediaType: e.MediaType, Size: e.Size, Subject: string(e.Subject), ArtifactType: e.ArtifactType,
			})
		}
	}
	out.Next, out.More = r.cursor(), r.after < kept.Last
	return out, err
}

func (r *eventReader) cursor() string { return r.prefix + strconv.FormatUint(r.after, 10) }

// redact removes what the caller may not know from an event, and reports whether anything is left. The digests of
// replaced and deleted images need the right push, as a tag's history does: with a digest, a client can pull the image.
func (r *eventReader) redact(e fsm.Event) (_ fsm.Event, visible bool) {
	if e.To != "" && !r.caller.MayPull(e.To) {
		e.To = ""
	}
	if !r.caller.MayPull(e.Repo) {
		e.Repo = ""
		return e, e.To != ""
	}
	if r.caller.MayPush(e.Repo) {
		return e, true
	}
	e.Previous = ""
	if inspect.IsAttachmentTag(e.Tag) && e.Type == fsm.EventTagDeleted {
		return e, false
	}
	if e.Digest == "" {
		return e, true
	}
	if e.Subject != "" && !r.state.IsTagged(e.Repo, e.Subject) {
		return e, false
	}
	if e.Tag == "" { // a referrer
		_, err := r.state.StatManifest(e.Repo, e.Digest)
		return e, err == nil
	}
	return e, r.state.IsTagged(e.Repo, e.Digest)
}

func (es events) list(ctx context.Context, s *access.Session, in client.EventsRequest) (client.Events, error) {
	r, err := es.open(ctx, s, in)
	if err != nil {
		return client.Events{}, err
	}
	return r.next()
}

func (es events) serveStream(a *Admin, w http.ResponseWriter, r *http.Request) error {
	x, p := request.Of(w), access.Permission{Need: needs[client.LoggedIn]}
	x.Object.Action = client.Prefix + client.PathEventStream
	s, err := a.access.Authorize(x, r, p)
	if err == nil {
		err = es.stream(w, r, s)
	}
	return a.access.Challenge(r, err, p)
}

// stream sends server-sent events.
func (es events) stream(w http.ResponseWriter, r *http.Request, s *access.Session) error {
	var in client.EventsRequest
	data, err := readRequest(r)
	if err = cmp.Or(err, decode(data, &in)); err != nil {
		return err
	}
	if in.After = cmp.Or(r.Header.Get("Last-Event-ID"), in.After); in.After+in.Since == "" {
		in.After = client.CursorNow
	}
	if err := s.Wait(r.Context(), images.LatestOrStale); err != nil {
		return err
	}
	reader, err := es.open(r.Context(), s, in)
	if err != nil {
		return err
	}
	place, err := es.streams.Acquire(r.Context(), s.Request.Source, 1, nil)
	if err != nil {
		return err
	}
	defer place.Release()
	s.Request.Leave() // a stream would keep other requests waiting for minutes
	w.Header().Set("Content-Type", "text/event-stream")
	w.Header().Set("Cache-Control", "no-store")
	w.Header().Set("X-Accel-Buffering", "no")
	if err := reader.send(r.Context(), s.Request); !s.Request.Answered() {
		return err
	}
	return nil // the client learns the reason when it connects again
}

// send sends events until the stream's time is over, or the caller has lost its login.
func (r *eventReader) send(ctx context.Context, w *request.Info) error {
	end, tick := time.NewTimer(maxStreamDuration), time.NewTicker(keepAlive)
	defer end.Stop()
	defer tick.Stop()
	for sent := ""; ; {
		changed := r.state.Changed()
		if err := r.caller.Who().Rights.Recheck(); err != nil {
			return err
		}
		page, err := r.next()
		if err != nil {
			return err
		}
		var text []byte
		for _, e := range page.Events {
			data, _ := json.Marshal(e) // strings, numbers and a time
			text, sent = fmt.Appendf(text, "id: %s\ndata: %s\n\n", e.ID, data), e.ID
		}
		if sent != page.Next {
			text, sent = fmt.Appendf(text, "id: %s\n\n", page.Next), page.Next
		}
		if page.More {
			changed = closedChannel()
		}
		for waits := true; waits; text = []byte(": still here\n\n") {
			if len(text) > 0 {
				if _, err := w.Write(text); err != nil {
					return err
				}
				w.Flush()
			}
			select {
			case <-changed:
				waits = false
			case <-tick.C:
			case <-end.C:
				return nil
			case <-request.Stopping(ctx):
				return nil
			case <-ctx.Done():
				return nil
			}
		}
	}
}

func closedChannel() <-chan struct{} {
	c := make(chan struct{})
	close(c)
	return c
}
