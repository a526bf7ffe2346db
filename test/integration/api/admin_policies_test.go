package api

import (
	"slices"
	"testing"
	"time"

	"pier/fsm"
	"pier/internal/oci"
	"pier/test/kit/apitest"
	"pier/test/kit/bubble"
)

// A restored tag keeps its push time. Otherwise retention would treat it as the newest, and delete a newer tag instead.
func TestRestoredTagKeepsItsAge(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.New(t, 1, nil)
		n := f.Nodes[0]
		want := func(order ...oci.Tag) []fsm.TagInfo {
			t.Helper()
			tags, _, err := n.State.TagsByTime("a", "", 10)
			if err != nil || !slices.EqualFunc(tags, order, func(a fsm.TagInfo, b oci.Tag) bool { return a.Tag == b }) {
				t.Fatalf("tags by push time = %v, want %v (error: %v)", tags, order, err)
			}
			time.Sleep(time.Second)
			return tags
		}

		f.PushImage(n, "a", "old", `,"annotations":{"v":"1"}`)
		old := want("old")[0]
		f.PushImage(n, "a", "new", "")
		newer := want("new", "old")[0]

		for _, deletion := range []fsm.Command{
			fsm.DeleteTags{Repo: "a", Tags: []fsm.TagAt{{Tag: "old"}}}, fsm.DeleteManifest{Repo: "a", Digest: old.Digest},
		} {
			f.Propose(deletion)
			want("new")
			f.Propose(fsm.RestoreManifest{Repo: "a", Digest: old.Digest, Tags: []oci.Tag{"old"}})
			if got := want("new", "old")[1]; !got.Pushed.Equal(old.Pushed) {
				t.Errorf("push time of the restored tag = %v, want the original %v", got.Pushed, old.Pushed)
			}
		}

		// A tag that is moved counts as new, so that retention doesn't delete it next.
		f.Propose(fsm.RestoreManifest{Repo: "a", Digest: newer.Digest, Tags: []oci.Tag{"old"}, Replace: true})
		want("old", "new")
	})
}
