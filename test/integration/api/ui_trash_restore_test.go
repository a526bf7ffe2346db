package api

import (
	"slices"
	"testing"

	"pier/fsm"
	"pier/internal/oci"
	"pier/test/kit/apitest"
	"pier/test/kit/bubble"
)

func TestTrashFormRestoresAllTagsOfARepository(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithPages(t, 1, nil)
		n := f.Nodes[0]
		for _, tag := range []string{"v1", "pr-1", "pr-taken"} {
			f.PushImage(n, "team/app", tag, "")
		}
		whole, _ := f.PushImage(n, "team/app", "pr-2", `,"annotations":{"a":"b"}`)

		f.Propose(fsm.DeleteTags{Repo: "team/app", Tags: []fsm.TagAt{{Tag: "v1"}, {Tag: "pr-1"}, {Tag: "pr-taken"}}})
		f.Propose(fsm.DeleteManifest{Repo: "team/app", Digest: whole})
		f.PushImage(n, "team/app", "pr-taken", `,"annotations":{"c":"d"}`)

		f.User("root", "admin:**")
		f.User("bob", "pull:team/**")
		root, bob := logIn(f, n, "root"), logIn(f, n, "bob")
		f.See(n, "/-/trash?tags=pr-*", 200, root, "Restore all", "<b>:pr-1</b>", "!<b>:v1</b>")
		f.See(n, "/-/trash?since=soon", 400, root)

		form := []string{"repository=team/app", "tags=pr-*", "to=/-/trash"}

		// The fixture dates all changes in 1970, so none of them is recent.
		follow(f, submit(f, n, "/-/trash/restore", root, append(form, "since=1h")...), root, "team/app: 0.")

		follow(f, submit(f, n, "/-/trash/restore", bob, form...), bob, "team/app: 0.", "!pr-taken")
		follow(f, submit(f, n, "/-/trash/restore", root, form...), root, "team/app: 2.", "new name: pr-taken.")
		f.Seen(submit(f, n, "/-/tag/restore", root, "repository=team/app", "tag=new", "digest="+whole.String()), 409)

		events, _, err := n.State.Events(0, 100)
		f.Must(nil, err)

		var restored []oci.Tag
		for _, event := range events {
			if event.Restored && event.Type == fsm.EventPushed {
				restored = append(restored, event.Tag)
			}
		}
		if want := []oci.Tag{"pr-1", "pr-2"}; !slices.Equal(restored, want) {
			t.Errorf("the events mark %v as restored, want %v", restored, want)
		}
	})
}

// A tag that counted as newly pushed would displace another one under --keep-last.
func TestTagThatIsRestoredUnderANewNameKeepsItsAge(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithPages(t, 1, nil)
		n := f.Nodes[0]
		d, _ := f.PushImage(n, "team/app", "v1", "")
		original, err := n.State.StatTag("team/app", "v1")
		f.Must(original, err)

		f.Propose(fsm.DeleteTags{Repo: "team/app", Tags: []fsm.TagAt{{Tag: "v1"}}})
		f.PushImage(n, "team/app", "v1", `,"annotations":{"a":"b"}`)
		f.User("root", "admin:**")
		root := logIn(f, n, "root")

		pushed := original.Pushed.UTC().Format("2006-01-02T15:04:05.000Z")
		f.See(n, "/-/trash", 200, root, `name="pushed" value="`+pushed+`"`)
		form := []string{"repository=team/app", "tag=old", "digest=" + d.String(), "pushed=" + pushed}
		f.WantHeader(submit(f, n, "/-/tag/set", root, form...), "Location: /")

		restored, err := n.State.StatTag("team/app", "old")
		if !restored.IsRestored || !restored.Pushed.Equal(original.Pushed) {
			t.Errorf("the restored tag = %+v (%v), want a restored one that was pushed at %s", restored, err, pushed)
		}
	})
}
