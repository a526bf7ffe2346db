package fsm

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/opencontainers/go-digest"
	bolt "go.etcd.io/bbolt"

	"pier/internal/model"
	"pier/internal/oci"
	"pier/internal/pattern"
)

// These are the types of events.
const (
	// EventPushed means that a tag was created or pointed at a different image, by a push, a rollback or a restore.
	EventPushed = "image.pushed"
	// EventTagDeleted means that a user or a retention policy deleted a tag, or that an attachment tag was removed
	// together with its image.
	EventTagDeleted = "tag.deleted"
	// EventAttached means that an attachment was pushed, either as a referrer or under a tag such as sha256-….sig.
	EventAttached = "attachment.pushed"

	EventRepoDeleted  = "repository.deleted"
	EventRepoRenamed  = "repository.renamed"
	EventRepoRestored = "repository.restored"

	// EventVulnerable means that a pushed scan report has findings that are new for its image, or have become more
	// severe. It directly precedes the report's EventAttached.
	EventVulnerable = "image.vulnerable"
)

// EventTypes lists all types of events. The state stores a type as its index in this list, so add new types at the end.
var EventTypes = []string{
	EventPushed, EventTagDeleted, EventAttached, EventRepoDeleted, EventRepoRenamed, EventRepoRestored, EventVulnerable,
}

// Event reports a change to a tag or a repository, or new findings. Fields that don't apply to the event's type are
// empty.
type Event struct {
	// Sequence numbers the events from 1. An event has the same number on all nodes.
	Sequence uint64
	Type     string
	Time     time.Time
	By       string // the user who made the change; empty for anonymous callers
	Repo     oci.Repo
	To       oci.Repo // the repository's name after it was renamed or restored
	Tag      oci.Tag
	// Digest is the manifest that was pushed, and Previous is the manifest that the tag pointed at before.
	Digest, Previous digest.Digest
	MediaType        string
	Size             int64 // size of the manifest and everything that it references, in bytes
	// Subject is the image that an attachment belongs to.
	Subject      digest.Digest
	ArtifactType string
	// Restored is true if a tag or an attachment wasn't pushed, but came back from the trash.
	Restored bool
	// Findings is set for EventVulnerable. It is what the administrators hear, unless the event comes from For.
	Findings *NewFindings

	teamFindings []TeamFindings
}

// restoredFlag is the bit of eventRecord.Type that stores Event.Restored, which predates optional fields.
const restoredFlag = 1 << 8

// Restrict returns the event without the repository names for which isVisible is false, and reports whether any name
// is left. A rename across that boundary keeps only one of its two names.
func (e Event) Restrict(isVisible func(oci.Repo) bool) (Event, bool) {
	if e.To != "" && !isVisible(e.To) {
		e.To = ""
	}
	if !isVisible(e.Repo) {
		e.Repo = ""
	}
	return e, e.Repo != "" || e.To != ""
}

// eventRecord is the stored form of an Event. The sequence number is its key.
type eventRecord struct {
	Type                      int
	Time                      uint64
	By                        string
	Repo, To                  oci.Repo
	Tag                       oci.Tag
	Digest, Previous, Subject hash
	MediaType, ArtifactType   string
	Size                      int64
	Findings                  *NewFindings   `level:"5"`
	TeamFindings              []TeamFindings `level:"6"`
}

func (e eventRecord) public(sequence uint64) Event {
	event := Event{
		Sequence:     sequence,
		Type:         EventTypes[e.Type&^restoredFlag],
		Restored:     e.Type&restoredFlag != 0,
		Time:         FromMillis(e.Time),
		By:           e.By,
		Repo:         e.Repo,
		To:           e.To,
		Tag:          e.Tag,
		Digest:       e.Digest.digest(),
		Previous:     e.Previous.digest(),
		MediaType:    e.MediaType,
		Size:         e.Size,
		Subject:      e.Subject.digest(),
		ArtifactType: e.ArtifactType,
		teamFindings: e.TeamFindings,
	}

	if e.Findings != nil {
		event.setFindings(e.Findings)
	}
	return event
}

func decodeEvent(sequence uint64, data []byte) (Event, error) {
	var event eventRecord
	if err := decode(data, &event); err != nil {
		return Event{}, err
	}
	if event.Type < 0 || event.Type&^restoredFlag >= len(EventTypes) {
		return Event{}, fmt.Errorf("an event has the unknown type %d", event.Type)
	}

	return event.public(sequence), nil
}

// maxEventText is the length in bytes to which an event's media type and artifact type are truncated.
const maxEventText = 255

// addEvent stores an event with the current time and user.
func (c *change) addEvent(eventType string, event eventRecord) {
	event.Type = slices.Index(EventTypes, eventType)
	if c.undeleting {
		event.Type |= restoredFlag
	}

	event.Time = c.now
	event.By = c.by
	event.MediaType = event.MediaType[:min(len(event.MediaType), maxEventText)]
	event.ArtifactType = event.ArtifactType[:min(len(event.ArtifactType), maxEventText)]

	c.lastEvent++
	c.putRecord(tableEvents, number(c.lastEvent), &event)
	c.trimEvents()

	if !c.hasWebhookEvent {
		c.hasWebhookEvent = hasPrefix(c.tx, tableDocuments, prefix(KindWebhook))
	}
}

// addTagEvent stores the event for a tag that has moved from one manifest to another. For a deleted tag current is
// empty, and for a new tag previous is empty. Changes inside a deleted repository produce no events.
func (c *change) addTagEvent(repo repoID, tag oci.Tag, current, previous hash) {
	rec := c.repo(repo)
	if rec.Deleted != 0 {
		return
	}

	event := eventRecord{Repo: rec.Name, Tag: tag, Digest: current, Previous: previous}
	if current == "" {
		c.addEvent(EventTagDeleted, event)
		return
	}

	summary, err := decodeSummary(c.get(tableManifests, repo.key(string(current))))
	c.noteError(err)
	event.MediaType = summary.MediaType
	event.Size = summary.ImageSize

	if subject, namesDigest := DigestInTag(tag); namesDigest {
		event.Subject = hashOf(subject)
		c.addEvent(EventAttached, event)
	} else {
		c.addEvent(EventPushed, event)
	}
}

// Events returns up to limit events with sequence numbers greater than after, oldest first. The list lacks the events
// that have already been discarded, and the range says whose events those are.
// Events fails if the state can't be read, or if an event has an unknown type.
func (s *State) Events(after uint64, limit int) (events []Event, stored EventRange, err error) {
	err = s.applier.view(func(tx *bolt.Tx) error {
		stored = eventRange(tx, after)
		if after >= stored.Last {
			return nil
		}

		cursor := tx.Bucket(tableEvents).Cursor()
		for k, v := cursor.Seek(number(after + 1)); k != nil && len(events) < limit; k, v = cursor.Next() {
			event, err := decodeEvent(binary.BigEndian.Uint64(k), v)
			if err != nil {
				return err
			}

			events = append(events, event)
		}

		return nil
	})

	return events, stored, err
}

// LastEventBefore returns the sequence number to pass to Events in order to get the events that happened at or after t.
// It fails only if the state can't be read.
func (s *State) LastEventBefore(t time.Time) (uint64, error) {
	return s.query(func(tx *bolt.Tx) (uint64, error) {
		cursor := tx.Bucket(tableEvents).Cursor()

		low := uint64(0)
		high := readNumber(tx, keyLastEvent)
		for low < high {
			middle := high - (high-low)/2
			_, record := cursor.Seek(number(middle))

			event, err := decodeEvent(middle, record)
			if err != nil {
				return 0, err
			}

			if event.Time.Before(t) {
				low = middle
			} else {
				high = middle - 1
			}
		}

		return low, nil
	})
}

// EventPrefix returns the text that precedes the sequence number in the ID of an event. The prefix is derived from the
// cluster's ID, because a cluster that was restored from a backup reuses sequence numbers.
//
// EventPrefix waits like AwaitClusterID, and returns its errors.
func (s *State) EventPrefix(ctx context.Context) (string, error) {
	id, err := s.AwaitClusterID(ctx)
	if err != nil {
		return "", err
	}
	return fmt.Sprintf("%.8s-", id), nil
}

// EventFilter selects events by repository, tag and type. An empty list matches everything.
type EventFilter struct {
	// Repositories holds repository patterns, such as team/**.
	Repositories []string `json:"repositories,omitempty"`
	// Tags holds tag patterns, such as v*. They don't apply to pushed attachments, or to whole repositories.
	Tags  []string `json:"tags,omitempty"`
	Types []string `json:"types,omitempty"`
}

// Check validates the filter. It returns an error if a pattern or an event type is invalid, or if the filter has more
// than 100 entries in total.
func (f EventFilter) Check() error {
	for _, kind := range f.Types {
		if !slices.Contains(EventTypes, kind) {
			return model.Blame("types",
				fmt.Errorf("%.40q is not an event type; want one of %s", kind, strings.Join(EventTypes, ", ")))
		}
	}

	if len(f.Repositories)+len(f.Tags)+len(f.Types) > 100 {
		return errors.New("a filter can have at most 100 patterns and event types")
	}

	return cmp.Or(
		model.Blame("repositories", pattern.CheckAll(f.Repositories, nil)),
		model.Blame("tags", pattern.CheckAll(nil, f.Tags)),
	)
}

// CheckCost returns an error if the patterns are too costly for anyone but an administrator.
func (f EventFilter) CheckCost() error {
	return pattern.CheckCost(slices.Concat(f.Repositories, f.Tags)...)
}

// Prefixes returns the texts with which the names of the selected repositories begin.
func (f EventFilter) Prefixes() []string {
	if len(f.Repositories) == 0 {
		return []string{""}
	}

	var prefixes []string
	for _, text := range f.Repositories {
		prefixes = append(prefixes, pattern.Pattern(text).Prefix())
	}
	return prefixes
}

// Matches reports whether the filter selects an event. A rename matches by its old name and by its new name.
func (f EventFilter) Matches(e Event) bool {
	if len(f.Types) > 0 && !slices.Contains(f.Types, e.Type) {
		return false
	}

	selectsRepository := func(text string) bool {
		p := pattern.Pattern(text)
		return p.Match(string(e.Repo)) || p.Match(string(e.To))
	}
	if len(f.Repositories) > 0 && !slices.ContainsFunc(f.Repositories, selectsRepository) {
		return false
	}

	return len(f.Tags) == 0 || f.matchesTags(e)
}

func (f EventFilter) matchesTags(e Event) bool {
	matches := func(tag oci.Tag) bool { return pattern.MatchTag(string(tag), f.Tags...) }

	// A tag that the event had no room for might match.
	if e.Findings != nil {
		return e.Findings.MoreTags || slices.ContainsFunc(e.Findings.Tags, matches)
	}

	hasImageTag := e.Tag != "" && e.Type != EventAttached
	return !hasImageTag || matches(e.Tag)
}

// PausedByRestore is the body of the KindPaused document of a webhook that was active until a backup was restored.
const PausedByRestore = "restore"

// PauseWebhooks pauses all webhooks as part of restoring a backup. It bypasses the log, so call it only while Raft
// isn't running. It fails if the state file can't be written.
func (m *Machine) PauseWebhooks() error {
	return m.updateOffline(func(w *writer) {
		for _, name := range keysBelow[string](w.tx, tableDocuments, prefix(KindWebhook), math.MaxInt) {
			if w.has(tableDocuments, key(KindPaused, name)) {
				continue
			}

			marker := Document{
				Kind:       KindPaused,
				Name:       name,
				Body:       []byte(PausedByRestore),
				Generation: readNumber(w.tx, keyApplied),
			}
			w.putRecord(tableDocuments, key(marker.Kind, marker.Name), &marker)
		}
	})
}
