package api

import (
	"testing"

	"pier/api/client"
	"pier/fsm"
	"pier/internal/pattern"
	"pier/test/kit/apitest"
	"pier/test/kit/bubble"
)

func TestPagesWarnOfRunningAndImmutableImages(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithPages(t, 1, nil)
		n := f.Nodes[0]
		d := pushVersions(f, "team/app", "v1", "spare")
		f.Propose(fsm.PutPolicy{Policy: fsm.Policy{Pattern: "**", Immutable: pattern.NewTagList("v*")}})
		f.Want(f.Admin(client.SetInUse.Path, client.InUseRequest{Name: "seoul", Images: []string{"team/app:v1"}}), 200, "")

		f.User("root", "admin:**")
		f.User("alice", "push:team/**", "delete:team/**")
		root, alice := logIn(f, n, "root"), logIn(f, n, "alice")

		const app, running, immutable = "repository=team/app", "images in use: 1.", "Immutable tags: 1."

		f.See(n, "/team/app", 200, alice, `class="used"`)
		f.See(n, "/team/app?filter=spare", 200, alice, `!class="used"`)
		f.See(n, "/team/app:v1", 200, alice, `class="used"`, running, immutable)
		f.See(n, "/team/app:spare", 200, alice, `!class="used"`, "!"+running)

		f.See(n, "/-/tags/delete?"+app+"&image="+d["v1"], 200, alice, running, "seoul", immutable, "permission to override")
		f.See(n, "/-/tags/delete?"+app+"&image="+d["spare"], 200, alice, "!"+running, "!"+immutable)
		f.See(n, "/-/purge?"+app+"&image="+d["v1"], 200, root, running, immutable, "overrides this")

		f.Seen(submit(f, n, "/-/repository/rename", root, app, "name=team/web"), 200, running, "old name")
		f.Seen(submit(f, n, "/-/repository/delete", root, app), 200, running, immutable, `name="confirmed"`)
		f.See(n, "/team/app:v1", 200, root)

		follow(f, submit(f, n, "/-/repository/delete", root, app, "confirmed=yes"), root, "Deleted team/app.")
	})
}
