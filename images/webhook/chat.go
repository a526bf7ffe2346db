package webhook

import (
	"cmp"
	"context"
	"fmt"
	"hash/maphash"
	"maps"
	"net/url"
	"slices"
	"strings"
	"time"

	"pier/fsm"
	"pier/internal/oci"
)

// People read a chat, so one vulnerability in 500 images must not become 500 messages. But a scanner can take a whole
// day to reach those images, and news of another vulnerability must not wait for it. Hence this rule:
//
// An event waits for as long as the chat has known of its findings, and shares one message with the events that arrive
// meanwhile. News is therefore sent almost at once, and the intervals between repetitions keep doubling. In case every
// image has news, as after a change of scanners, each recent message also adds a little to the shortest wait.
//
// Waiting events stay ahead of the webhook's position, so the next leader sends them if this one fails. Any other event
// that the webhook selects ends the wait, which keeps the order, and never delays the announcement of a push.

const (
	// minHold lets the platforms of an image share a message, and maxHold is the longest wait for a repetition.
	minHold = 5 * time.Second
	maxHold = time.Hour
	// holdPerMessage is added to minHold for each message of the last hour, which allows about 60 messages an hour.
	holdPerMessage = 2 * time.Second
	// maxHeldSpan ends a wait after this many events of any kind, long before the state would discard the first one.
	maxHeldSpan = fsm.MaxEvents / 10

	// A chat is assumed to forget a vulnerability that hasn't come up for forgetAfter. maxRemembered bounds the memory.
	forgetAfter   = 24 * time.Hour
	maxRemembered = 1000

	// maxListedImages is how many images a message describes.
	maxListedImages = 10
)

// topic is something that a chat can have heard of. It is news if a known vulnerability gets worse, gets a fix, or
// reaches an image that is in use.
type topic struct {
	id, severity          string
	inUse, isNewlyFixable bool
}

// mentions says when a topic came up for the first and for the last time.
type mentions struct{ first, last time.Time }

// chatMemory holds what this leader has sent to one chat. Losing it costs only a few more messages. The zero value is
// ready to use.
type chatMemory struct {
	topics   map[topic]mentions
	messages []time.Time // when each message about findings was begun, for the last hour
}

// beginMessage records a new message, and returns how long even its news has to wait.
func (m *chatMemory) beginMessage(now time.Time) time.Duration {
	m.messages = slices.DeleteFunc(m.messages, func(began time.Time) bool { return now.Sub(began) > time.Hour })
	shortest := minHold + time.Duration(len(m.messages))*holdPerMessage

	m.messages = append(m.messages, now)
	return shortest
}

// note records the topics of an event. It returns how long the newest of them has been known, which is 0 for news.
func (m *chatMemory) note(f *fsm.NewFindings, now time.Time) time.Duration {
	if m.topics == nil {
		m.topics = make(map[topic]mentions)
	}
	if len(m.topics) >= maxRemembered {
		m.forgetOlderHalf()
	}

	known := maxHold
	for _, finding := range f.Worst {
		t := topic{id: finding.ID, severity: finding.Severity, inUse: len(f.Places) > 0}
		t.isNewlyFixable = finding.IsNewlyFixable()

		first := m.topics[t].first
		if now.Sub(m.topics[t].last) > forgetAfter {
			first = now
		}

		m.topics[t] = mentions{first: first, last: now}
		known = min(known, now.Sub(first))
	}
	return known
}

func (m *chatMemory) forgetOlderHalf() {
	byAge := func(a, b topic) int { return m.topics[a].last.Compare(m.topics[b].last) }
	topics := slices.SortedFunc(maps.Keys(m.topics), byAge)
	for _, t := range topics[:len(topics)/2] {
		delete(m.topics, t)
	}
}

// roundup combines events about new findings into one chat message. It keeps the details of only a few.
type roundup struct {
	events uint64
	images map[uint64]bool // checksums of the names
	seed   maphash.Seed
	listed []listedImage // the most urgent first
	isCut  bool          // whether an event is missing from listed
}

// listedImage is an event, together with the platforms of the events that differ from it in nothing else.
type listedImage struct {
	fsm.Event
	platforms []string
	known     time.Duration // see chatMemory.note
}

func newRoundup() *roundup {
	return &roundup{images: make(map[uint64]bool), seed: maphash.MakeSeed()}
}

// add adds an event whose findings the chat has known for the given time.
func (r *roundup) add(e fsm.Event, known time.Duration) {
	r.events++
	r.images[maphash.String(r.seed, string(e.Repo)+"@"+string(e.Digest))] = true

	for i, other := range r.listed {
		isSameImage := other.Repo == e.Repo && other.Digest == e.Digest
		if isSameImage && other.Findings.New == e.Findings.New && slices.Equal(other.Findings.Worst, e.Findings.Worst) {
			r.listed[i].platforms = append(other.platforms, e.Findings.Platform)
			return
		}
	}

	r.listed = append(r.listed, listedImage{Event: e, platforms: []string{e.Findings.Platform}, known: known})
	slices.SortStableFunc(r.listed, compareUrgency)

	if len(r.listed) > maxListedImages {
		r.listed = r.listed[:maxListedImages]
		r.isCut = true
	}
}

// compareUrgency puts the most severe findings first, then the images that are in use, and then the news.
func compareUrgency(a, b listedImage) int {
	severity := func(image listedImage) int { return slices.Index(fsm.Severities, image.Findings.New.Worst()) }
	isInUse := func(image listedImage) int { return min(len(image.Findings.Places), 1) }
	isKnown := func(image listedImage) time.Duration { return min(image.known, 1) }

	return cmp.Or(
		cmp.Compare(severity(a), severity(b)),
		cmp.Compare(isInUse(b), isInUse(a)),
		cmp.Compare(isKnown(a), isKnown(b)),
	)
}

// text returns the message for the registry with the given URL.
func (r *roundup) text(registry string) string {
	var paragraphs []string
	if len(r.images) > 1 {
		paragraphs = append(paragraphs, fmt.Sprintf("%d images have new findings.", len(r.images)))
	}

	for _, image := range r.listed {
		paragraphs = append(paragraphs, image.text(registry))
	}

	if r.isCut {
		id := r.listed[0].Findings.Worst[0].ID
		paragraphs = append(paragraphs, fmt.Sprintf(
			"These are the %d most urgent reports. `pier audit events --type %s` lists all of them.\nAll images with %s: %s",
			len(r.listed), fsm.EventVulnerable, quote(id), registry+"/-/vulnerability?id="+url.QueryEscape(id)))
	}
	return strings.Join(paragraphs, "\n\n")
}

func (image listedImage) text(registry string) string {
	f := image.Findings

	var details []string
	if others := slices.DeleteFunc(slices.Clone(f.Tags), image.isOwnTag); len(others) > 0 {
		details = append(details, "also tagged "+enumerate(others, f.MoreTags))
	}
	if platforms := slices.Compact(slices.Sorted(slices.Values(image.platforms))); platforms[0] != "" {
		details = append(details, quote(enumerate(platforms, false)))
	}

	name := hostOf(registry) + "/" + nameOf(image.Event)
	if len(details) > 0 {
		name += " (" + strings.Join(details, "; ") + ")"
	}

	news := "new findings"
	if slices.ContainsFunc(f.Worst, fsm.Finding.IsNewlyFixable) {
		news = "new findings or fixes"
	}

	lines := []string{fmt.Sprintf("%s has %s: %s", name, news, f.New)}
	for _, finding := range f.Worst {
		lines = append(lines, "• "+describeFinding(finding))
	}
	if len(f.Places) > 0 {
		lines = append(lines, "In use in "+enumerate(f.Places, f.MorePlaces))
	}
	return strings.Join(append(lines, pageOf(registry, image.Event)), "\n")
}

func (image listedImage) isOwnTag(tag oci.Tag) bool { return tag == image.Tag }

func describeFinding(f fsm.Finding) string {
	severity := f.Severity
	if f.Previous != "" && f.Previous != f.Severity {
		severity += ", was " + f.Previous
	}

	text := fmt.Sprintf("%s (%s)", quote(f.ID), severity)
	if f.Package != "" {
		text += " in " + quote(f.Package+" "+f.Version)
	}
	if f.IsNewlyFixable() {
		text += ", now fixed in " + quote(f.Fixed)
	} else if f.Fixed != "" {
		text += ", fixed in " + quote(f.Fixed)
	}
	return text
}

// quote marks a text from a report or an image as code, so that the chat doesn't turn it into a mention or a link.
func quote(text string) string {
	return "`" + strings.TrimSpace(strings.ReplaceAll(text, "`", "'")) + "`"
}

func enumerate[Name ~string](names []Name, hasMore bool) string {
	var texts []string
	for _, name := range names {
		texts = append(texts, string(name))
	}
	if hasMore {
		texts = append(texts, "and more")
	}
	return strings.Join(texts, ", ")
}

// collection is a roundup that is still waiting for further events.
type collection struct {
	message
	memory   *chatMemory
	shortest time.Duration // see chatMemory.beginMessage
	through  uint64        // the last event that the message stands for, or that the webhook doesn't select
	due      time.Time
}

// add adds a selected event, and reports false if it needs a message of its own.
func (c *collection) add(e fsm.Event) bool {
	// The event of the report itself follows that of its findings, and would only repeat it.
	if e.Findings == nil {
		return e.Type == fsm.EventAttached && e.Repo == c.Repo && e.Digest == c.Findings.Report
	}

	now := time.Now()
	known := c.memory.note(e.Findings, now)
	c.roundup.add(e, known)
	c.Event = e

	if due := now.Add(max(known, c.shortest)); due.Before(c.due) {
		c.due = due
	}
	return true
}

// collect waits for the events that will share a chat message with first, which follows the position. It returns the
// message, and the sequence number of the last event that it has dealt with. Call it only for an event with findings.
func (s *Sender) collect(ctx context.Context, r *receiver, first fsm.Event, position *Position) (message, uint64) {
	c := collection{
		memory:   &r.memory,
		through:  first.Sequence,
		due:      time.Now().Add(maxHold),
		shortest: r.memory.beginMessage(time.Now()),
		roundup:  newRoundup(),
	}
	c.add(first)

	for ctx.Err() == nil && time.Now().Before(c.due) && c.through-first.Sequence < maxHeldSpan {
		position.HeldUntil = c.due.UTC()
		s.record(r.Name, *position, "")

		changed := s.cfg.State.Changed()
		events, selected, completeAfter := s.readBatch(ctx, r.Webhook, c.through)
		if completeAfter > c.through {
			break // The caller has to count the events that are lost.
		}

		for _, event := range events {
			if visible, isSelected := selected[event.Sequence]; isSelected && !c.add(visible) {
				return c.message, c.through
			}
			c.through = event.Sequence
		}

		if len(events) == 0 {
			select {
			case <-changed:
			case <-time.After(time.Until(c.due)):
			case <-ctx.Done():
			}
		}
	}
	return c.message, c.through
}
