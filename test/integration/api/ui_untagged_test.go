package api

import (
	"fmt"
	"regexp"
	"strings"
	"testing"
	"time"

	"pier/api/client"
	"pier/api/ui"
	"pier/fsm"
	"pier/test/kit/apitest"
	"pier/test/kit/bubble"
)

const keptByRule = "Kept by the keep-untagged rule"

func TestUntaggedImagesCanBeOpenedAndDeleted(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithPages(t, 1, nil)
		f.Propose(fsm.PutPolicy{Policy: fsm.Policy{Pattern: "**", KeepUntagged: 1}})
		n := f.Nodes[0]
		platform := f.PushPlatform("team/app", "arm64")
		index := f.PushIndex("team/app", "", platform).Digest.String()
		running := f.PushPlatform("team/app", "amd64").Digest.String()

		f.User("root", "admin:**")
		f.User("alice", "push:team/**")
		f.User("bob", "pull:team/**")
		root, alice, bob := logIn(f, n, "root"), logIn(f, n, "alice"), logIn(f, n, "bob")

		report := `{"name":"production","images":["team/app@` + running + `"]}`
		f.Want(f.Do("POST", client.Prefix+client.SetInUse.Path, report, f.As("root")), 200, "")

		link := `href="/team/app@` + index + `"`
		removal := "Will be removed on " + time.Now().UTC().AddDate(0, 0, 14).Format(time.DateOnly)
		for _, path := range []string{"/team/app", "/team/app?tab=untagged"} {
			f.See(n, path, 200, root, link, removal, "Kept while in use: production", "/-/image/delete",
				"!"+platform.Digest.Encoded(), "!Push an image")
			f.See(n, path, 200, alice, link, "!/-/image/delete")
			f.See(n, path, 200, bob, "visible only with push permission", "!"+index[7:19], "!"+running[7:19])
		}
		f.See(n, "/team/app@"+index, 200, alice, "linux/arm64")

		const question = "/-/image/delete?repository=team/app&image="
		f.See(n, question+index, 403, alice)
		f.See(n, question+running, 200, root, "Workloads that need them may fail")
		f.See(n, question+index, 200, root, "Delete this image?", `action="/-/image/delete"`, `value="`+index+`"`)

		fields := []string{"repository=team/app", "digest=" + index, "to=/team/app?tab=untagged"}
		f.Seen(submit(f, n, "/-/image/delete", alice, fields...), 403)
		follow(f, submit(f, n, "/-/image/delete", root, fields...), root, "Deleted team/app@", running, "!"+link)
		f.See(n, "/-/trash", 200, root, index[7:19], "!0001-01-01")
	})
}

func TestUntaggedTabIsPaged(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithPages(t, 1, nil)
		for i := range ui.PageRows + 1 {
			f.PushImage(f.Nodes[0], "app", "latest", fmt.Sprintf(`,"annotations":{"build":"%d"}`, i))
		}
		f.See(f.Nodes[0], "/app?tab=untagged", 200, "", "!>Next<")

		pushVersions(f, "app", "latest")
		first := f.See(f.Nodes[0], "/app?tab=untagged", 200, "").Content
		next := regexp.MustCompile(`tab=untagged&amp;(after=[^"]+)`).FindSubmatch(first)
		if next == nil {
			t.Fatalf("the first page has no link to the next one: %s", first)
		}

		second := f.See(f.Nodes[0], "/app?tab=untagged&"+string(next[1]), 200, "", "!>Next<").Content
		if rows := regexp.MustCompile(keptByRule).FindAll(second, -1); len(rows) != 1 {
			t.Errorf("the second page has %d rows, want 1", len(rows))
		}
	})
}

// pushBuilds moves the tag latest of team/app through n images, each with its own layer, and returns their digests.
func pushBuilds(f *apitest.Fixture, n int) []string {
	var digests []string
	for i := range n {
		layer := strings.Repeat(fmt.Sprint(i), 2048)
		digests = append(digests, f.PushConfigured("team/app", "latest", imageConfig, "{}", layer).String())
	}
	return digests
}

func TestPagesSayWhatKeepsAnUntaggedImage(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithPages(t, 1, nil)
		n := f.Nodes[0]
		d := pushBuilds(f, 3)

		f.User("root", "admin:**")
		f.User("bob", "pull:team/**")
		root, bob := logIn(f, n, "root"), logIn(f, n, "bob")

		tab := string(f.See(n, "/team/app?tab=untagged", 200, root, `title="latest"`).Content)
		if strings.Index(tab, d[1]) > strings.Index(tab, d[0]) {
			t.Errorf("the Untagged tab lists the older image first: %s", tab)
		}

		f.See(n, "/team/app@"+d[0], 200, root, "Former tag", keptByRule, "!0001-01-01")
		f.See(n, "/team/app@"+d[0], 200, bob, "!Former tag", "!"+keptByRule)
		f.See(n, "/team/app@"+d[2], 200, root, "!Former tag", "!"+keptByRule)
		f.See(n, "/team/app?tab=settings", 200, root, "keep-untagged rule keeps hold 4.0 KiB")
		f.See(n, "/team/app?tab=settings", 200, bob, "!keep-untagged rule keeps hold")

		f.Propose(fsm.PutPolicy{Policy: fsm.Policy{Pattern: "team/**", KeepUntagged: 30 * 24}})
		removal := "Will be removed on " + time.Now().UTC().AddDate(0, 0, 30).Format(time.DateOnly)
		f.See(n, "/team/app@"+d[0], 200, root, removal, "!"+keptByRule)
	})
}

func TestSelectedUntaggedImagesGoToTheTrash(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithPages(t, 1, apitest.Audits(t, false))
		n := f.Nodes[0]
		d := pushBuilds(f, 4)

		f.User("root", "admin:**")
		root := logIn(f, n, "root")

		const question = "/-/image/delete?repository=team/app"
		selected := strings.Join(d[:3], " ")
		f.See(n, question+"&form=selection&form-page=/team/app?tab=untagged", 400, root, "at least one untagged image")
		f.See(n, question+"&image="+strings.Join(d, "&image="), 200, root, "Delete 3 images?", `value="`+selected+`"`)

		// A colleague tags one of the images before the visitor confirms.
		const app, back = "repository=team/app", "to=/team/app?tab=untagged"
		follow(f, submit(f, n, "/-/tag/add", root, app, back, "digest="+d[2], "tag=rescued"), root)
		follow(f, submit(f, n, "/-/image/delete", root, app, back, "digest="+selected), root,
			"Deleted 2 of 3 images", "were skipped", "No untagged images")
		f.See(n, "/team/app:rescued", 200, root)
		f.See(n, "/-/trash", 200, root, d[0], d[1], "!"+d[2])

		activity := f.See(n, "/-/activity", 200, root).Content
		for _, deleted := range d[:2] {
			if !regexp.MustCompile(`deleted <a href="/team/app@` + deleted).Match(activity) {
				t.Errorf("the Activity page doesn't mention the deletion of %s: %s", deleted, activity)
			}
		}

		follow(f, submit(f, n, "/-/tag/set", root, app, back, "digest="+d[0]), root, d[0], keptByRule)
	})
}

func TestPurgeNamesTheEarlierImagesOfATag(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithPages(t, 1, nil)
		n := f.Nodes[0]
		f.PushConfigured("team/app", "other", imageConfig, "{}", "an untagged image of another tag")
		f.PushConfigured("team/app", "other", imageConfig, "{}", "its replacement")

		// The search reads only 100 entries of a tag's history.
		d := pushBuilds(f, 103)

		f.User("root", "admin:**")
		f.User("bob", "pull:team/**")
		root := logIn(f, n, "root")

		preview := client.Prefix + client.PreviewChange.Path + "?repository=team/app&digests=" + d[102]
		for user, want := range map[string]int{"root": 102, "bob": 0} {
			got := apitest.Decode[client.Preview](f, f.Want(f.Do("GET", preview, nil, f.As(user)), 200, "")).Earlier
			if len(got.Images) != want || got.Incomplete {
				t.Errorf("the preview for %s has the earlier images %+v, want exactly %d", user, got, want)
			}
		}

		const warning = "Earlier images of its tags remain, and may contain the same secret: 102."
		f.See(n, "/-/purge?repository=team/app&image="+d[102], 200, root, warning)
		follow(f, submit(f, n, "/-/purge", root, "repository=team/app", "digest="+d[102], "to=/team/app"), root, warning)
	})
}
