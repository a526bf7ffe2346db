package api

import (
	"fmt"
	"regexp"
	"testing"
	"time"

	"pier/api/client"
	"pier/api/ui"
	"pier/test/kit/apitest"
	"pier/test/kit/bubble"
)

func TestUntaggedImagesCanBeOpenedAndDeleted(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithPages(t, 1, nil)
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
		if rows := regexp.MustCompile("Will be removed").FindAll(second, -1); len(rows) != 1 {
			t.Errorf("the second page has %d rows, want 1", len(rows))
		}
	})
}
