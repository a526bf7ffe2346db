package simulation

import (
	"maps"
	"math"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/test/kit/bubble"
	"pier/test/kit/harness"
	"pier/test/kit/tagmodel"
)

// image is the value of a tag. An image without a digest says that its tag doesn't exist.
type image = harness.Image

func nameOf(img image) string { return img.Repo + ":" + img.Tag }

func exists(img image) bool { return img.Digest != "" }

// deleted returns the value of an image's tag after its deletion.
func deleted(img image) image { return image{Repo: img.Repo, Tag: img.Tag} }

// inRepo returns the same image and tag in another repository.
func inRepo(repo string, img image) image {
	img.Repo = repo
	return img
}

// moment is a time on the model's logical clock.
type moment int

const never moment = math.MaxInt

// write is an attempt to move or delete a tag.
type write struct {
	value    image
	began    moment
	ended    moment // stays at never until the outcome is known, because a failed request may still take effect
	replaced moment // from then on, no new read may return the value

	abandoned moment    // when the client gave up, or 0 if it hasn't
	deadline  time.Time // when an abandoned write can no longer take effect, or zero before a newer one is acknowledged
}

// tagModel knows which values a linearizable registry may return for each tag. It is safe for concurrent use.
type tagModel struct {
	mu     sync.Mutex
	clock  moment
	writes map[string][]*write // keyed by REPOSITORY:TAG
	// overtaken holds the abandoned writes that have a deadline, until it passes.
	overtaken []*write
}

func newTagModel() *tagModel { return &tagModel{writes: map[string][]*write{}} }

// now returns a moment after all earlier ones.
func (m *tagModel) now() moment {
	m.mu.Lock()
	defer m.mu.Unlock()

	m.clock++

	m.overtaken = slices.DeleteFunc(m.overtaken, func(w *write) bool {
		isOver := time.Now().After(w.deadline)
		if isOver {
			w.ended = min(w.ended, m.clock)
			m.clock++
		}
		return isOver
	})

	return m.clock
}

// begin records that a request is about to give tags new values. Call acknowledge if the request succeeds.
func (m *tagModel) begin(values ...image) (acknowledge func()) {
	end := m.attempt(values...)
	return func() { end(nil) }
}

// attempt is like begin, but also learns of a failure. The request is then abandoned, and must not undo a later one.
func (m *tagModel) attempt(values ...image) (end func(error)) {
	now := m.now()
	m.mu.Lock()
	defer m.mu.Unlock()

	var writes []*write
	for _, value := range values {
		name := nameOf(value)
		if m.writes[name] == nil {
			m.writes[name] = []*write{{value: deleted(value), replaced: never}}
		}

		w := &write{value: value, began: now, ended: never, replaced: never}
		m.writes[name] = append(m.writes[name], w)
		writes = append(writes, w)
	}

	return func(err error) {
		if err == nil {
			m.acknowledge(writes)
		} else {
			m.abandon(writes)
		}
	}
}

func (m *tagModel) abandon(writes []*write) {
	now := m.now()
	m.mu.Lock()
	defer m.mu.Unlock()

	for _, w := range writes {
		w.abandoned = now
	}
}

func (m *tagModel) acknowledge(writes []*write) {
	now := m.now()
	m.mu.Lock()
	defer m.mu.Unlock()

	for _, w := range writes {
		w.ended = now
		m.replaceOthers(w.value, w.began, now)

		for _, older := range m.writes[nameOf(w.value)] {
			if older.abandoned != 0 && older.abandoned < w.began && older.deadline.IsZero() {
				older.deadline = time.Now().Add(tagmodel.Window)
				m.overtaken = append(m.overtaken, older)
			}
		}
	}
}

// observe records that a read, which began at the given moment, has returned a digest, or "" for an unknown tag. It
// returns the value with that digest, or false if the read must not have returned it.
func (m *tagModel) observe(name string, found digest.Digest, began moment) (image, bool) {
	now := m.now()
	m.mu.Lock()
	defer m.mu.Unlock()

	for _, w := range m.writes[name] {
		if w.value.Digest == found && w.replaced > began {
			m.replaceOthers(w.value, began, now)
			return w.value, true
		}
	}

	neverWritten := m.writes[name] == nil
	return image{}, neverWritten && found == ""
}

// replaceOthers records that a tag had a value at some moment between began and ended, which rules out the values of
// earlier writes. The caller holds mu.
func (m *tagModel) replaceOthers(value image, began, ended moment) {
	for _, w := range m.writes[nameOf(value)] {
		if w.ended < began && w.value.Digest != value.Digest {
			w.replaced = min(w.replaced, ended)
		}
	}
}

// endPendingWrites records that no failed request is still under way. The next read of each tag then decides its value.
func (m *tagModel) endPendingWrites() {
	now := m.now()
	m.mu.Lock()
	defer m.mu.Unlock()

	for _, writes := range m.writes {
		for _, w := range writes {
			w.ended = min(w.ended, now)
		}
	}
}

// forget stops tracking a tag, which must not be used again.
func (m *tagModel) forget(name string) {
	m.mu.Lock()
	defer m.mu.Unlock()

	delete(m.writes, name)
}

// names returns all tags that were ever written, in order.
func (m *tagModel) names() []string {
	m.mu.Lock()
	defer m.mu.Unlock()

	return slices.Sorted(maps.Keys(m.writes))
}

// possibleValues returns the values that a tag may have now.
func (m *tagModel) possibleValues(name string) []image {
	m.mu.Lock()
	defer m.mu.Unlock()

	var values []image
	for _, w := range m.writes[name] {
		if w.replaced == never {
			values = append(values, w.value)
		}
	}
	return slices.CompactFunc(values, func(a, b image) bool { return a.Digest == b.Digest })
}

// definitelyTagged returns the images that are known to have their tag, among those whose name begins with prefix.
func (m *tagModel) definitelyTagged(prefix string) []image {
	var images []image
	for _, name := range m.names() {
		values := m.possibleValues(name)
		if strings.HasPrefix(name, prefix) && len(values) == 1 && exists(values[0]) {
			images = append(images, values[0])
		}
	}
	return images
}

func TestTagModelAllowsOnlyLinearizableReads(t *testing.T) {
	m := newTagModel()
	old, current, failed := newImage("app", "1"), newImage("app", "1"), newImage("app", "1")
	read := func(what string, img image, began moment, want bool) {
		t.Helper()
		_, allowed := m.observe("app:1", img.Digest, began)
		if allowed != want {
			t.Errorf("reading %s: allowed is %t, want %t", what, allowed, want)
		}
	}

	m.begin(old)()
	read("no image after a push", deleted(old), m.now(), false)

	m.begin(failed)
	acknowledge := m.begin(current)
	duringPush := m.now()
	acknowledge()
	read("the old image during a push", old, duringPush, true)
	read("the old image after a push", old, m.now(), false)
	read("the new image", current, m.now(), true)
	read("a failed push that took effect late", failed, m.now(), true)
	read("the image that the failed push replaced", current, m.now(), false)
}

func TestTagModelAllowsAnAbandonedPushOnlyWithinTheWindow(t *testing.T) {
	for delay, want := range map[time.Duration]bool{tagmodel.Window / 2: true, 2 * tagmodel.Window: false} {
		bubble.Run(t, delay.String(), func(t *testing.T) {
			m := newTagModel()
			abandoned, newer := newImage("app", "1"), newImage("app", "1")

			m.attempt(abandoned)(errUnconfirmed)
			m.begin(newer)()
			time.Sleep(delay)
			m.observe("app:1", newer.Digest, m.now())

			if _, allowed := m.observe("app:1", abandoned.Digest, m.now()); allowed != want {
				t.Errorf("reading an abandoned push %s after a newer one: allowed is %t, want %t", delay, allowed, want)
			}
		})
	}
}
