package registries

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"pier/fsm"
	"pier/images"
	"pier/images/retention"
	"pier/internal/model"
	"pier/test/kit/bubble"
	"pier/test/kit/harness"
	testimage "pier/test/kit/image"
	"pier/test/kit/tier"
)

// A push can set a tag's push time with a header, but not to the future, or to before the tag's current push time. The
// tag's history and its idle time still start at the real time of the push.
func TestPushMaySetATagsPushTimeWithinLimits(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := harness.Start(t, 1)
		put := func(status int, tag, note, pushed string) {
			t.Helper()
			body := testimage.Index{Annotations: testimage.Note(note)}.Build().Body
			_, _, err := c.Nodes[0].Want(status, "PUT", "/v2/a/manifests/"+tag, body, model.HeaderPushed, pushed)
			c.Must(err)
		}

		put(http.StatusBadRequest, "bad", "", "yesterday")
		for _, push := range [][3]string{
			{"future", "1", "2999-01-01T00:00:00Z"},
			{"old", "2", "1980-01-01T00:00:00Z"}, {"old", "2", "1999-01-01T00:00:00Z"},
			{"moved", "3", "1990-01-01T00:00:00Z"}, {"moved", "4", "1960-01-01T00:00:00Z"},
		} {
			put(http.StatusCreated, push[0], push[1], push[2])
		}

		_, _, err := c.Nodes[0].Want(http.StatusOK, "GET", "/v2/a/tags/list", nil) // brings the state up to date
		c.Must(err)

		tags, _, err := c.Nodes[0].State().TagsByTime("a", "", 10)
		var got []string
		for _, tag := range tags {
			got = append(got, fmt.Sprint(tag.Tag, " ", tag.Pushed.UTC().Year(), " ", tag.Time.UTC().Year(), " ", tag.Unused))
		}
		if want := "future 2025 2025 0, moved 1990 2025 0, old 1980 2025 0"; strings.Join(got, ", ") != want {
			t.Errorf("the tags with their push year, history year and idle time = %q, want %q (error: %v)", got, want, err)
		}
	})
}

func TestRetentionDoesNotRankUndatedTagsByName(t *testing.T) {
	tier.Full(t)

	withImportAndSync(t, func(m *migration) {
		// Delay the source's responses. Otherwise the fake clock would give all tags the same time, and the test couldn't
		// fail.
		m.hub.Fail(func(w http.ResponseWriter, r *http.Request, next http.Handler) {
			m.advanceClock(10 * time.Millisecond)
			next.ServeHTTP(w, r)
		})
		for i := range 20 {
			m.publish(fmt.Sprint("pr-", 10+i), imageOfYear(1980, layer()))
		}
		if !m.bySync {
			m.run("pr-1*") // Copy only some of the tags, to simulate an interrupted import.
		}
		m.run("*")

		countKept := func() (kept int) {
			contents, err := images.ReadForRetention(t.Context(), m.Nodes[0].State().State, nil, "app")
			m.Must(err)

			for _, decision := range retention.Decide(contents, fsm.Policy{KeepLast: 1}) {
				if decision.Keep {
					kept++
				}
			}
			return kept
		}
		if kept := countKept(); kept != 20 {
			m.T.Errorf("--keep-last 1 keeps %d undated tags, want all 20", kept)
		}

		m.push("app", map[string]object{"later": imageOfYear(1980, layer())})
		if kept := countKept(); kept != 1 {
			m.T.Errorf("--keep-last 1 keeps %d tags after a push, want only the pushed one", kept)
		}
	})
}
