package s3

import (
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"
)

// announcements remembers the header x-amz-expiration, by which a store says that a lifecycle rule will delete an
// object. Unlike the bucket's rules, that header needs no further permission. A rule may cover only a subfolder, and a
// store may send the header only for reads or only for writes, so the latest response of each such kind counts.
type announcements struct {
	mu     sync.Mutex
	latest map[string]announcement
}

type announcement struct {
	text     string
	received time.Time
}

// announcementLifetime ends the warning about a rule that was removed, even if no request of the same kind follows.
const announcementLifetime = 25 * time.Hour

// noteExpiry records the response to a read or a write of an object. date is zero if the object doesn't expire.
func (f *Folder) noteExpiry(operation, name, rule string, date time.Time) {
	a := f.announcements
	if a == nil {
		return
	}

	subfolder, _, _ := strings.Cut(name, "/")
	kind := operation + " " + f.Key(subfolder)

	a.mu.Lock()
	defer a.mu.Unlock()

	if date.IsZero() {
		delete(a.latest, kind)
		return
	}

	text := fmt.Sprintf("the bucket's lifecycle rule %.60q will delete Pier's objects, such as %s on %s",
		rule, f.Key(name), date.UTC().Format(time.DateOnly))
	a.latest[kind] = announcement{text: text, received: time.Now()}
}

// Expiry describes a deletion that the store has announced in its latest responses, also for subfolders. It returns ""
// if there is none.
func (f *Folder) Expiry() string {
	a := f.announcements
	a.mu.Lock()
	defer a.mu.Unlock()

	var texts []string
	for _, latest := range a.latest {
		if time.Since(latest.received) < announcementLifetime {
			texts = append(texts, latest.text)
		}
	}

	if len(texts) == 0 {
		return ""
	}
	return slices.Min(texts)
}
