package api

import (
	"encoding/json"
	"fmt"
	"testing"

	"pier/api/client"
	"pier/fsm"
	"pier/internal/oci"
	"pier/test/kit/apitest"
	"pier/test/kit/bubble"
	"pier/test/kit/tier"
)

func TestTrashPageListsAndRestoresDeletedItems(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithPages(t, 1, nil)
		n := f.Nodes[0]
		one, _ := f.PushImage(n, "team/app", "1", "")
		two, _ := f.PushImage(n, "team/app", "2", `,"annotations":{"a":"b"}`)
		f.PushImage(n, "team/old", "1", "")
		f.PushImage(n, "team/new", "1", "")
		f.PushImage(n, "secret/app", "1", "")
		f.See(n, "/-/trash", 200, "", "The trash is empty.")
		for _, cmd := range []fsm.Command{
			fsm.DeleteRepository{Repo: "team/old"}, fsm.DeleteRepository{Repo: "team/new"},
			fsm.DeleteRepository{Repo: "secret/app"},
			fsm.DeleteTags{Repo: "team/app", Tags: []fsm.TagAt{{Tag: "1", Digest: one}}},
			fsm.DeleteManifest{Repo: "team/app", Digest: two},
		} {
			f.Must(n.Log.Propose(f.Context(), cmd))
		}
		f.PushImage(n, "team/app", "1", `,"annotations":{"c":"d"}`)
		f.PushImage(n, "team/new", "3", "")
		f.See(n, "/-/trash", 200, "", "secret/app", "Restore")
		f.User("root", "admin:**")
		f.User("alice", "push:team/**", "delete:team/**")
		f.User("carol", "push:team/**", "push:carol/**", "delete:carol/**")
		f.User("bob", "pull:team/**")
		alice, bob := logIn(f, n, "alice"), logIn(f, n, "bob")
		f.See(n, "/-/trash", 401, "")
		f.See(n, "/-/trash", 200, bob, "The trash is empty.")
		f.See(n, "/-/trash", 200, alice, "<b>:1</b>", "whole repository", "!secret")
		f.See(n, "/-/trash?pattern=team/app", 200, alice, "<b>:2</b>", "!team/old", `aria-label="Restore team/app 1"`)
		f.See(n, "/-/trash?pattern=%3Cscript%3E", 400, alice, "use only lower-case", "!<script>")

		restore := "/-/repository/restore"
		f.Seen(submit(f, n, restore, bob, "repository=team/old"), 403)
		f.Seen(submit(f, n, restore, alice, "repository=secret/app"), 403)
		f.Seen(f.Do("POST", restore, "repository=team/old", "Cookie: "+alice, "Sec-Fetch-Site: cross-site",
			"Content-Type: application/x-www-form-urlencoded"), 403, "Another site")
		f.See(n, "/team/old", 404, alice)
		f.WantHeader(submit(f, n, restore, alice, "repository=team/old", "to=/-/trash"), "Location: /-/trash")

		// Restoring a repository under a new name takes it away from its users, so it needs the delete permission.
		carol := logIn(f, n, "carol")
		f.See(n, "/-/trash", 200, carol, `aria-label="Restore team/app 1"`, `!name="name"`)
		f.Seen(submit(f, n, restore, carol, "repository=team/new", "name=carol/new"), 403, "no delete permission on team/new")

		// If the original name has been reused, the item must be restored under a new name.
		f.See(n, "/-/trash", 200, alice, `name="tag" value="1-old"`, `name="name" value="team/new-old"`)
		submit(f, n, restore, alice, "repository=team/new", "name=team/new-old")
		submit(f, n, "/-/tag/set", alice, "repository=team/app", "tag=1-old", "digest="+one.String())
		submit(f, n, "/-/tag/set", alice, "repository=team/app", "tag=", "digest="+two.String())
		for _, path := range []string{
			"/team/old:1", "/team/new-old:1", "/team/new:3", "/team/app:1-old", "/team/app@" + two.String(),
		} {
			f.See(n, path, 200, alice)
		}
		f.See(n, "/-/trash", 200, alice, "!whole repository")

		n.Log.SetAlone(true)
		n.Log.ServeStale()
		f.See(n, "/-/trash", 200, alice, "can&#39;t reach a quorum", `!aria-label="Restore`)
	})
}

// The trash is listed in pages, so that many deletions in one namespace don't hide those in another.
func TestLargeTrashIsListedCompletely(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithPages(t, 1, nil)
		n := f.Nodes[0]
		d, _ := f.PushImage(n, "big/app", "1", "")
		tags := fsm.RestoreManifest{Repo: "big/app", Digest: d}
		for i := range 1500 {
			tags.Tags = append(tags.Tags, oci.Tag(fmt.Sprint("t", i)))
		}
		f.Must(n.Log.Propose(f.Context(), tags))
		f.Must(n.Log.Propose(f.Context(), fsm.DeleteManifest{Repo: "big/app", Digest: d}))
		want := 1 + len(tags.Tags)
		for i := range 1200 {
			repo := oci.Repo(fmt.Sprint("big/", i))
			f.Must(n.Log.Propose(f.Context(), fsm.LinkBlob{Repo: repo, Digest: apitest.SomeDigest, Size: 1, Origin: n.ID}))
			f.Must(n.Log.Propose(f.Context(), fsm.DeleteRepository{Repo: repo}))
			want++
		}
		f.PushImage(n, "team/app", "1", "")
		f.PushImage(n, "team/old", "1", "")
		f.Must(n.Log.Propose(f.Context(), fsm.DeleteRepository{Repo: "team/old"}))
		f.Must(n.Log.Propose(f.Context(), fsm.DeleteTags{Repo: "team/app", Tags: []fsm.TagAt{{Tag: "1"}}}))
		want += 2

		found := map[client.Deleted]bool{}
		for after, pages := "", 0; pages == 0 || after != ""; pages++ {
			var page client.Trash
			f.Must(nil, json.Unmarshal(f.Want(f.Do("GET", "/api/v1/trash?after="+after, nil), 200, "").Content, &page))
			if len(page.Deleted) == 0 || len(page.Deleted) > 1000 {
				t.Fatalf("page %d has %d items, want 1 to 1000", pages, len(page.Deleted))
			}
			for _, item := range page.Deleted {
				found[client.Deleted{Repository: item.Repository, Tag: item.Tag, Digest: item.Digest}] = true
			}
			after = page.Next
		}
		if len(found) != want || !found[client.Deleted{Repository: "team/old"}] {
			t.Errorf("the trash pages list %d items in total, want %d including team/old", len(found), want)
		}
		f.See(n, "/-/trash?pattern=team/**", 200, "", "whole repository", "team/app", "!big")
	})
}
