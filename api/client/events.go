package client

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"time"
)

// Event says that a tag or a repository has changed. Fields that don't apply to its type are empty.
type Event struct {
	ID       string    `json:"id"` // also the cursor after this event
	Sequence uint64    `json:"sequence"`
	Type     string    `json:"type"`
	Time     time.Time `json:"time"`
	By       string    `json:"by,omitempty"`
	// Repository is the name before a rename or a restore, and To the name after it.
	Repository string `json:"repository,omitempty"`
	To         string `json:"to,omitempty"`
	Tag        string `json:"tag,omitempty"`
	Digest     string `json:"digest,omitempty"`
	Previous   string `json:"previous,omitempty"` // the tag's image before; only for callers that may push
	MediaType  string `json:"media_type,omitempty"`
	Size       int64  `json:"size,omitempty"` // bytes of the manifest and everything that it lists
	// Subject is the image that an attachment belongs to.
	Subject      string `json:"subject,omitempty"`
	ArtifactType string `json:"artifact_type,omitempty"`
}

// EventTypes are the types of events.
var EventTypes = []string{
	"image.pushed", "tag.deleted", "attachment.pushed", "repository.deleted", "repository.renamed", "repository.restored",
}

// CursorNow is the cursor after the newest event.
const CursorNow = "now"

// EventsRequest selects events. Spaces separate the elements of a list, and an empty list selects all.
type EventsRequest struct {
	// After is a cursor. Without one, Since (such as 2h) says where to begin. Without both, the oldest event is first.
	After        string `json:"after,omitempty"`
	Since        string `json:"since,omitempty"`
	Repositories string `json:"repository,omitempty"`
	Tags         string `json:"tag,omitempty"`
	Types        string `json:"type,omitempty"`
}

// Events is a page of events, the oldest first. Next is the cursor after it. A page can be empty although More is set.
type Events struct {
	Events []Event `json:"events"`
	Next   string  `json:"next"`
	More   bool    `json:"more,omitempty"`
}

// ListEvents lists at most 1,000 events of the repositories that the caller may pull. Callers that may not push get no
// events about images that have lost their tags. A cursor that is too old, or from another cluster, gets a 410.
var ListEvents = Call[EventsRequest, Events]{Path: "/events", Right: LoggedIn, Read: true}

// PathEventStream sends what ListEvents lists as server-sent events, and new events as they come. It takes the same
// query, and Last-Event-ID in the place of after. Without a beginning it begins now. It ends after five minutes.
const PathEventStream = "/events/stream"

// streamSilence is how long a stream may be silent. A node sends a comment every 15 seconds.
const streamSilence = time.Minute

// StreamEvents calls handle for each event of a stream, and with only an ID when the cursor passes events that weren't
// selected. It returns nil when the node ends the stream, and the error of handle or of the connection.
func (c *Client) StreamEvents(ctx context.Context, in EventsRequest, handle func(Event) error) error {
	query, err := ListEvents.Query(in)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	silence := time.AfterFunc(streamSilence, cancel)
	defer silence.Stop()
	resp, err := c.send(ctx, http.MethodGet, Prefix+PathEventStream+"?"+query.Encode(), controlScope, "", nil)
	if err != nil {
		return err
	}
	defer func() { _ = resp.Body.Close() }()
	var e Event
	lines := bufio.NewScanner(resp.Body)
	for ; lines.Scan(); silence.Reset(streamSilence) {
		silence.Stop()
		switch field, value, _ := strings.Cut(lines.Text(), ": "); {
		case field == "id":
			e.ID = value
		case field == "data":
			if err := json.Unmarshal([]byte(value), &e); err != nil {
				return fmt.Errorf("decode an event: %w", err)
			}
		case lines.Text() == "" && e.ID != "":
			if err := handle(e); err != nil {
				return err
			}
			e = Event{}
		}
	}
	if err := lines.Err(); err != nil {
		return c.noAnswer(err)
	}
	return nil
}
