package fsm

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"slices"
	"sort"
	"strings"
	"time"

	"github.com/opencontainers/go-digest"
	bolt "go.etcd.io/bbolt"

	"pier/internal/model"
	"pier/internal/pattern"
)

// MaxEvents is how many events the state keeps.
const MaxEvents = 100_000

// The types of events.
const (
	EventPushed       = "image.pushed"      // a tag points at another image, also after a rollback or a restore
	EventTagDeleted   = "tag.deleted"       // by a user or a policy, or with the image that a signature's tag names
	EventAttached     = "attachment.pushed" // a referrer, or a tag such as sha256-….sig
	EventRepoDeleted  = "repository.deleted"
	EventRepoRenamed  = "repository.renamed"
	EventRepoRestored = "repository.restored"
)

// EventTypes has all types. The state stores a type as its index here.
var EventTypes = []string{
	EventPushed, EventTagDeleted, EventAttached, EventRepoDeleted, EventRepoRenamed, EventRepoRestored,
}

// Event says that a tag or a repository has changed. Fields that don't apply to its type are empty.
type Event struct {
	Sequence uint64 // from 1, without gaps, and the same on all nodes
	Type     string
	Time     time.Time
	By       string // the user; empty for anonymous callers
	Repo     Repo
	To       Repo // the name after a rename or a restore
	Tag      Tag
	// Digest is the pushed manifest, and Previous the one that the tag pointed at before.
	Digest, Previous digest.Digest
	MediaType        string
	Size             int64 // of the manifest and everything that it lists
	// Subject is the image that an attachment belongs to.
	Subject      digest.Digest
	ArtifactType string
}

type eventRecord struct {
	Type                      int
	Time                      uint64
	By                        string
	Repo, To                  Repo
	Tag                       Tag
	Digest, Previous, Subject hash
	MediaType, ArtifactType   string
	Size                      int64
}

// maxEventText bounds the texts that a manifest puts into an event.
const maxEventText = 255

// addEvent adds an event, and removes the oldest one if there are too many.
func (c *change) addEvent(kind string, e eventRecord) {
	e.Type, e.Time, e.By = slices.Index(EventTypes, kind), c.now, c.by
	e.MediaType = e.MediaType[:min(len(e.MediaType), maxEventText)]
	e.ArtifactType = e.ArtifactType[:min(len(e.ArtifactType), maxEventText)]
	c.lastEvent++
	c.putRecord(bucketEvents, number(c.lastEvent), &e)
	if c.lastEvent > MaxEvents {
		c.del(bucketEvents, number(c.lastEvent-MaxEvents))
	}
	c.hasWebhookEvent = c.hasWebhookEvent || hasPrefix(c.tx, bucketDocuments, prefix(KindWebhook))
}

// addTagEvent adds the event for a tag that has moved from previous to h. Either can be empty.
func (c *change) addTagEvent(r repoID, t Tag, h, previous hash) {
	repo := c.repo(r)
	if repo.Deleted != 0 {
		return
	}
	e := eventRecord{Repo: repo.Name, Tag: t, Digest: h, Previous: previous}
	if h == "" {
		c.addEvent(EventTagDeleted, e)
		return
	}
	m, err := decodeSummary(c.get(bucketManifests, r.key(string(h))))
	c.noteError(err)
	e.MediaType, e.Size = m.MediaType, m.ImageSize
	if subject, attached := SubjectOfTag(t); attached {
		e.Subject = hashOf(subject)
		c.addEvent(EventAttached, e)
	} else {
		c.addEvent(EventPushed, e)
	}
}

// EventRange has the numbers of the oldest and the newest event. Without events, First is 1 and Last is 0.
type EventRange struct{ First, Last uint64 }

func eventRange(tx *bolt.Tx) EventRange {
	last := readNumber(tx, keyLastEvent)
	return EventRange{First: max(last, MaxEvents) - MaxEvents + 1, Last: last}
}

// Events returns at most n events that follow a number, and the range of all events. If the next event is no longer
// kept, it begins with the oldest one.
func (s *State) Events(after uint64, n int) (out []Event, all EventRange, err error) {
	err = s.view(func(tx *bolt.Tx) error {
		if all = eventRange(tx); after >= all.Last {
			return nil
		}
		cur := tx.Bucket(bucketEvents).Cursor()
		for k, v := cur.Seek(number(after + 1)); k != nil && len(out) < n; k, v = cur.Next() {
			var e eventRecord
			if err := decode(v, &e); err != nil {
				return err
			}
			if e.Type < 0 || e.Type >= len(EventTypes) {
				return fmt.Errorf("an event has the unknown type %d", e.Type)
			}
			out = append(out, Event{
				Sequence: binary.BigEndian.Uint64(k), Type: EventTypes[e.Type], Time: FromMillis(e.Time), By: e.By,
				Repo: e.Repo, To: e.To, Tag: e.Tag, Digest: e.Digest.digest(), Previous: e.Previous.digest(),
				MediaType: e.MediaType, Size: e.Size, Subject: e.Subject.digest(), ArtifactType: e.ArtifactType,
			})
		}
		return nil
	})
	return out, all, err
}

// LastEventBefore returns the number after which the events from a time on follow.
func (s *State) LastEventBefore(t time.Time) (uint64, error) {
	return query(s, func(tx *bolt.Tx) (n uint64, err error) {
		all := eventRange(tx)
		older := sort.Search(int(all.Last+1-all.First), func(i int) bool {
			e, _, failed := read[eventRecord](tx, bucketEvents, number(all.First+uint64(i)))
			if failed != nil {
				err = failed
			}
			return !FromMillis(e.Time).Before(t)
		})
		return all.First - 1 + uint64(older), err
	})
}

// EventPrefix returns the beginning of the IDs of events, which end with their number. It is the start of the cluster's
// ID, since a restored cluster uses numbers again. A new cluster gets its ID a moment after its first leader, and
// EventPrefix waits for that. If ctx ends first, the error is model.ErrUnavailable.
func (s *State) EventPrefix(ctx context.Context) (string, error) {
	for {
		changed := s.Changed()
		if id, err := s.Setting(SettingClusterID); id != "" || err != nil {
			return fmt.Sprintf("%.8s-", id), err
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return "", &model.UnavailableError{Reason: "the cluster has no ID yet; try again"}
		}
	}
}

// EventFilter selects events. An empty list selects all. Tags applies only to the tags of images.
type EventFilter struct {
	Repositories []string `json:"repositories,omitempty"` // see pattern.Pattern
	Tags         []string `json:"tags,omitempty"`         // patterns such as v*
	Types        []string `json:"types,omitempty"`
}

// Check returns an error that names an invalid pattern or type.
func (f EventFilter) Check() error {
	for _, kind := range f.Types {
		if !slices.Contains(EventTypes, kind) {
			return fmt.Errorf("%.40q is not a type of events; want one of %s", kind, strings.Join(EventTypes, ", "))
		}
	}
	if len(f.Repositories)+len(f.Tags)+len(f.Types) > 100 {
		return errors.New("a filter can have 100 patterns and types")
	}
	return pattern.CheckAll(f.Repositories, f.Tags)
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

	hasImageTag := e.Tag != "" && e.Type != EventAttached
	return len(f.Tags) == 0 || !hasImageTag || matchesTag(f.Tags, e.Tag)
}

// PauseWebhooks pauses all webhooks of a state that Raft doesn't use yet.
func (s *State) PauseWebhooks() error {
	return s.db.Update(func(tx *bolt.Tx) error {
		w := &writer{tx: tx}
		for _, name := range keysBelow[string](tx, bucketDocuments, prefix(KindWebhook), math.MaxInt) {
			d := Document{Kind: KindPaused, Name: name, Generation: readNumber(tx, keyApplied)}
			w.putRecord(bucketDocuments, key(d.Kind, d.Name), &d)
		}
		return w.err
	})
}
