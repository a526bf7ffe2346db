package client

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"time"

	"pier/internal/wait"
)

// Event records a change to a tag or a repository, or new findings in an image. Fields that don't apply to the event's
// type are omitted.
type Event struct {
	// ID identifies the event. It is also the cursor for reading the events that follow.
	ID string `json:"id"`
	// Sequence is the event's position in the cluster's event log.
	Sequence uint64 `json:"sequence"`
	// Type is `image.pushed`, `tag.deleted`, `attachment.pushed`, `repository.deleted`, `repository.renamed`,
	// `repository.restored` or `image.vulnerable`.
	Type string `json:"type"`
	// Time is when the change was made.
	Time time.Time `json:"time"`
	// By is the user or robot that made the change.
	By string `json:"by,omitempty"`
	// Repository is the affected repository. For a rename or a restore, it is the old name.
	Repository string `json:"repository,omitempty"`
	// To is the repository's name after a rename or a restore.
	To string `json:"to,omitempty"`
	// Tag is the tag that was pushed or deleted, or a tag of the vulnerable image.
	Tag string `json:"tag,omitempty"`
	// Digest is the digest of the pushed manifest, or of the vulnerable image.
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
	// Findings says what is new in a vulnerable image.
	Findings *NewFindings `json:"findings,omitempty"`
}

// NewFindings describes the findings of a scan report that are new for an image, have become more severe, or have got
// their first fix. Dismissed findings are left out.
type NewFindings struct {
	// Severity is the highest severity among the new findings.
	Severity string `json:"severity"`
	// New counts the new findings by severity.
	New map[string]int `json:"new"`
	// Total counts all findings of the report by severity.
	Total map[string]int `json:"total"`
	// Worst lists up to five of the new findings, the most severe first.
	Worst []NewFinding `json:"worst"`
	// Tags lists up to ten tags of the image, and of other images that contain the scanned platform.
	Tags []string `json:"tags,omitempty"`
	// MoreTags is true if there are further tags.
	MoreTags bool `json:"more_tags,omitempty"`
	// Platform is the scanned platform of a multi-platform image, such as `linux/arm64`.
	Platform string `json:"platform,omitempty"`
	// InUse names up to ten in-use lists that reported one of these images at the time of the scan. It is shown
	// only to callers that have logged in.
	InUse []string `json:"in_use,omitempty"`
	// MoreInUse is true if there are further lists.
	MoreInUse bool `json:"more_in_use,omitempty"`
	// FirstScan is true if the image had no successful scan before, so that all its findings are new.
	FirstScan bool `json:"first_scan,omitempty"`
	// Scanner is the name of the tool that wrote the report.
	Scanner string `json:"scanner,omitempty"`
	// Report is the digest of the report's manifest.
	Report string `json:"report"`
}

// NewFinding is a vulnerability in a package. Its texts are truncated after 80 bytes.
type NewFinding struct {
	// ID identifies the vulnerability, such as `CVE-2026-1234`.
	ID string `json:"id"`
	// Severity is how the report rates the finding.
	Severity string `json:"severity"`
	// Previous is how earlier reports rated the finding. It is omitted if they lacked the finding.
	Previous string `json:"previous_severity,omitempty"`
	// Package is the name of the affected package.
	Package string `json:"package,omitempty"`
	// Version is the installed version of the package.
	Version string `json:"version,omitempty"`
	// Fixed lists the versions that fix the vulnerability, if any are known.
	Fixed string `json:"fixed,omitempty"`
	// NewlyFixable is true if the finding was known already, and is announced because it has got its first fix.
	NewlyFixable bool `json:"newly_fixable,omitempty"`
}

// EventTypes lists the possible values of Event.Type.
var EventTypes = []string{
	"image.pushed", "tag.deleted", "attachment.pushed", "repository.deleted", "repository.renamed", "repository.restored",
	EventVulnerable,
}

// EventVulnerable is the type of the events that announce new findings.
const EventVulnerable = "image.vulnerable"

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

	ctx, idle := wait.WithStallTimer(ctx, streamIdleTimeout, fmt.Errorf("it sent nothing for %s", streamIdleTimeout))
	defer idle.Close()

	resp, err := c.send(ctx, http.MethodGet, Prefix+PathEventStream+"?"+query.Encode(), controlScope, "", nil)
	if err != nil {
		return err
	}
	defer func() { _ = resp.Body.Close() }()

	var event Event
	scanner := bufio.NewScanner(idle.Watch(resp.Body))
	for scanner.Scan() {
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
	}

	if err := scanner.Err(); err != nil {
		return c.connectionError(err)
	}
	return nil
}
