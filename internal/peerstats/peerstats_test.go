package peerstats

import (
	"testing"
	"testing/synctest"
	"time"

	"pier/internal/model"
)

func TestPeerIsAvoidedLongerAfterEachFailure(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var table Table
		avoid := func() time.Duration {
			start := time.Now()
			for table.Avoid("a"); table.Of("a").Avoided; time.Sleep(time.Second) {
				table.Avoid("a") // A second failure at the same moment must not extend the time for which the peer is avoided.
			}
			return time.Since(start)
		}

		for _, seconds := range []time.Duration{1, 2, 4, 8, 16, 30, 30} {
			if got := avoid(); got != seconds*time.Second {
				t.Fatalf("the peer was avoided for %s, want %d seconds", got, seconds)
			}
		}

		time.Sleep(time.Minute)
		if got := avoid(); got != time.Second {
			t.Errorf("after a minute without failures, the peer was avoided for %s, want 1s", got)
		}
	})
}

func TestAfterUnusableFiresOnlyForALaterProbe(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var table Table
		table.NoteSilence("a")

		alerts := make(chan struct{}, 1)
		table.AfterUnusable("a", func() { alerts <- struct{}{} })

		table.NoteResponse("a", time.Millisecond, false)
		synctest.Wait()
		if peer := table.Of("a"); len(alerts) > 0 || !table.Usable(model.Node{ID: "a", Up: true}) || !peer.Shaky {
			t.Fatalf("after a recovery, there are %d alerts and the peer = %+v, want none, and a usable but shaky peer",
				len(alerts), peer)
		}

		table.NoteResponse("a", time.Millisecond, true)
		<-alerts
	})
}

func TestPeerStatisticsResistOutliers(t *testing.T) {
	var table Table
	for _, milliseconds := range []time.Duration{900, 2, 1, 3, 700} {
		table.NoteResponse("a", milliseconds*time.Millisecond, false)
	}

	table.NoteTransfer("a", 10<<20, time.Second)
	table.NoteTransfer("a", 10<<20, time.Microsecond)
	table.NoteTransfer("a", 100, time.Second)

	peer := table.Of("a")
	if peer.Distance != time.Millisecond || peer.RoundTrip != 3*time.Millisecond || int(peer.Speed)>>20 != 13 {
		t.Errorf("the peer's statistics = %+v, want a distance of 1ms, a round trip of 3ms and 13 MiB/s", peer)
	}
}

func TestHealthIsTheWorstFinding(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var table Table
		peer := model.Node{ID: "a", Up: true}
		check := func(after string, want Health) {
			t.Helper()
			if got := table.Health(peer); got != want {
				t.Errorf("health after %s = %d, want %d", after, got, want)
			}
		}

		check("no probe", Usable)

		table.NoteResponse(peer.ID, time.Millisecond, true)
		check("a report of a slow disk", SlowDisk)

		table.NoteSilence(peer.ID)
		check("a failed probe", Silent)

		peer.Up = false
		check("gossip's verdict", Down)
	})
}
