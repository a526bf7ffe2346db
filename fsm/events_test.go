package fsm

import (
	"maps"
	"testing"

	"github.com/opencontainers/go-digest"

	"pier/internal/oci"
)

// checkEvents replays all events, and compares the result with the tags of the state.
func checkEvents(t *testing.T, s *Machine) {
	t.Helper()

	events, _, err := s.Events(0, MaxEvents)
	if err != nil {
		t.Fatal(err)
	}

	type tags = map[oci.Tag]digest.Digest
	live, deleted := map[oci.Repo]tags{}, map[oci.Repo][]tags{}
	for _, e := range events {
		if live[e.Repo] == nil {
			live[e.Repo] = tags{}
		}
		switch now := live[e.Repo]; {
		case e.Type == EventRepoDeleted:
			deleted[e.Repo] = append(deleted[e.Repo], now)
			delete(live, e.Repo)
		case e.Type == EventRepoRenamed:
			delete(live, e.Repo)
			live[e.To] = now
		case e.Type == EventRepoRestored:
			last := len(deleted[e.Repo]) - 1
			live[e.To], deleted[e.Repo] = deleted[e.Repo][last], deleted[e.Repo][:last]
		case e.Tag != "" && now[e.Tag] != e.Previous:
			t.Errorf("event %+v has the wrong previous digest, want %q", e, now[e.Tag])
		case e.Type == EventTagDeleted:
			delete(now, e.Tag)
		case e.Tag != "":
			now[e.Tag] = e.Digest
		}
	}

	names, _, err := s.Repositories("", "", 1000)
	if err != nil {
		t.Fatal(err)
	}
	for _, name := range names {
		all, _, _ := s.Tags(name, "", MaxEvents)
		want := tags{}
		for _, tag := range all {
			want[tag], _ = s.ResolveTag(name, tag)
		}
		if !maps.Equal(live[name], want) {
			t.Errorf("replaying the events gives repository %s the tags %v, want its actual tags %v", name, live[name], want)
		}
		delete(live, name)
	}

	for name, left := range live {
		if len(left) > 0 {
			t.Errorf("replaying the events gives the nonexistent repository %s the tags %v, want none", name, left)
		}
	}
}
