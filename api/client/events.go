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

// Event records a change to a tag or a repository. Fields that don't apply to the event's type are omitted.
type Event struct {
	// ID identifies the event. It is also the cursor for reading the events that follow.
	ID string `json:"id"`
	// Sequence is the event's position in the cluster's event log.
	Sequence uint64 `json:"sequence"`
	// Type is `image.pushed`, `tag.deleted`, `attachment.pushed`, `repository.deleted`, `repository.renamed` or
	// `repository.restored`.
	Type string `json:"type"`
	// Time is when the change was made.
	Time time.Time `json:"time"`
	// By is the user or robot that made the change.
	By string `json:"by,omitempty"`
	// Repository is the affected repository. For a rename or a restore, it is the old name.
	Repository string `json:"repository,omitempty"`
	// To is the repository's name after a rename or a restore.
	To string `json:"to,omitempty"`
	// Tag is the tag that was pushed or deleted.
	Tag string `json:"tag,omitempty"`
	// Digest is the digest of the pushed manifest.
	Digest string `json:"digest,omitempty"`
	// Previous is the digest that the tag pointed at before the change. It is shown only to callers that may push.
	Previous string `json:"previous,omitempty"`
	// MediaType is the media type of the manifest.
	MediaType string `json:"media_type,omitempty"`
	// Size is the total size of the manifest and everything that it references, in bytes.
	Size int64 `json:"size,omitempty"`
	// Subject is the digest of the image that an attachment, such as a signature, belongs to.
	Subject string `json:"subject,omitempty"`
	// ArtifactType is the OCI artifact type of the manifest.
	ArtifactType string `json:"artifact_type,omitempty"`
	// Restored is true if the tag or attachment wasn't pushed, but came back from the trash.
	Restored bool `json:"restored,omitempty"`
}

// EventTypes lists the possible values of Event.Type.
var EventTypes = []string{
	"image.pushed", "tag.deleted", "attachment.pushed", "repository.deleted", "repository.renamed", "repository.restored",
}

// CursorNow is a value for EventsRequest.After that skips all past events.
const CursorNow = "now"

// EventsRequest selects events. A filter that is left empty matches all events.
type EventsRequest struct {
	// After is the cursor to continue from: an event's `id`, a page's `next`, or `now` to skip all past events.
	After string `json:"after,omitempty"`
	// Since selects events that are no older than this duration, such as `2h`, or than this date or time. It is
	// ignored if `after` is set.
	Since string `json:"since,omitempty"`
	// Repositories is a space-separated list of repository patterns. The default is all repositories.
	Repositories string `json:"repository,omitempty"`
	// Tags is a space-separated list of tag patterns. The default is all tags.
	Tags string `json:"tag,omitempty"`
	// Types is a space-separated list of event types. The default is all types.
	Types string `json:"type,omitempty"`
}

// Events is one page of events.
type Events struct {
	// Events lists the matching events, oldest first. It can be empty even if more pages follow.
	Events []Event `json:"events"`
	// Next is the cursor to pass as `after` to get the following events.
	Next string `json:"next"`
	// More is true if the event log continues after this page.
	More bool `json:"more,omitempty"`
}

// ListEvents returns up to 1,000 events from the repositories that the caller may pull from. Without `after` or
// `since`, it starts at the oldest event. Events about images that are no longer tagged are shown only to callers that
// may push. A cursor that is too old, or comes from another cluster, is rejected with status 410.
var ListEvents = Call[EventsRequest, Events]{Path: "/events", Right: LoggedIn, Read: true}

// PathEventStream is the path of the endpoint that streams past and new events as server-sent events. It takes the same
// query parameters as ListEvents, and accepts a Last-Event-ID header instead of "after". Without a starting point, it
// sends only new events. The node closes each stream after five minutes.
const PathEventStream = "/events/stream"

// streamIdleTimeout is how long the client waits for data before it considers an event stream dead. Nodes send a
// keep-alive comment every 15 seconds.
const streamIdleTimeout = time.Minute

// StreamEvents opens an event stream and calls handle for each event. When the node skips events that the request
// doesn't select, handle receives an Event with only its ID set, so that the caller can advance its cursor.
//
// StreamEvents returns nil when the node closes the stream. Otherwise, the result is the first error from handle or
// from the connection. A cursor that is too old results in an *Error with status 410.
func (c *Client) StreamEvents(ctx context.Context, in EventsRequest, handle func(Event) error) error {
	query, err := Query(in)
	if err != nil {
		return err
	}

	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	idleTimer := time.AfterFunc(streamIdleTimeout, cancel)
	defer idleTimer.Stop()

	resp, err := c.send(ctx, http.MethodGet, Prefix+PathEventStream+"?"+query.Encode(), controlScope, "", nil)
	if err != nil {
		return err
	}
	defer func() { _ = resp.Body.Close() }()

	var event Event
	scanner := bufio.NewScanner(resp.Body)
	for scanner.Scan() {
		// Time spent in a slow handler must not count as silence from the node.
		idleTimer.Stop()

		line := scanner.Text()
		field, value, _ := strings.Cut(line, ": ")

		switch {
		case field == "id":
			event.ID = value

		case field == "data":
			if err := json.Unmarshal([]byte(value), &event); err != nil {
				return fmt.Errorf("decode an event: %w", err)
			}

		case line == "" && event.ID != "":
			if err := handle(event); err != nil {
				return err
			}
			event = Event{}
		}

		idleTimer.Reset(streamIdleTimeout)
	}

	if err := scanner.Err(); err != nil {
		return c.connectionError(err)
	}
	return nil
}
