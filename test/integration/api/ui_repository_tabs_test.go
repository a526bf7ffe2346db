package api

import (
	"strings"
	"testing"

	"pier/fsm"
	"pier/internal/pattern"
	"pier/test/kit/apitest"
	"pier/test/kit/bubble"
)

func TestReadmeFormValidatesAndSavesTheText(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithPages(t, 1, nil)
		n := f.Nodes[0]
		pushVersions(f, "team/app", "1")
		f.User("root", "admin:**")
		f.User("alice", "push:team/**")
		f.User("bob", "pull:team/**")
		alice, bob := logIn(f, n, "alice"), logIn(f, n, "bob")

		save := func(session, description, readme string) apitest.Answer {
			const app = "repository=team/app"
			return submit(f, n, "/-/repository/set?"+app, session, app, "description="+description, "readme="+readme)
		}

		f.See(n, "/team/app?tab=edit", 200, bob, "has no README", "!<textarea")
		f.Seen(save(bob, "Mine", ""), 403)

		f.WantHeader(save(alice, "The <b>shop", "# Usage\r\n\r\n<script>a</script>"), "Location: /team/app?tab=readme")
		f.See(n, "/team/app?tab=readme", 200, bob, "The &lt;b&gt;shop", ">Usage</h2>", "!<script>a")
		f.See(n, "/team/app?tab=edit", 200, alice, "# Usage\n\n&lt;script&gt;")
		f.See(n, "/team/app?tab=readme", 401, "")

		largest := strings.Repeat(">", fsm.MaxReadme)
		f.Seen(save(alice, "two\nlines", "my draft"), 400, "one line", "my draft")
		f.Seen(save(alice, "", largest+"!"), 400, "larger than 64 KiB")
		f.WantHeader(save(alice, "", largest), "Location: /team/app?tab=readme")
		f.See(n, "/team/app?tab=readme", 200, bob, "shown as written", "!<blockquote>")
	})
}

func TestTabsNeedPermissions(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithPages(t, 1, nil)
		n := f.Nodes[0]
		pushVersions(f, "team/app", "1")
		f.User("root", "admin:**")
		f.User("olga", "owner:team/**")
		f.User("bob", "pull:team/app")
		f.User("auditor", "pull:**")
		f.User("stranger", "pull:team/web")
		root, olga, bob := logIn(f, n, "root"), logIn(f, n, "olga"), logIn(f, n, "bob")

		f.See(n, "/team/app?tab=access", 200, root, "Only accounts with a grant", ">bob<", "auditor", "!stranger")
		f.See(n, "/team/app?tab=access", 200, olga, ">bob<", "beyond your namespace", "!auditor")

		f.See(n, "/team/app", 200, bob, "!tab=access", "!tab=history", "!Add tag")
		f.See(n, "/team/app?tab=access", 403, bob)
		f.See(n, "/team/app?tab=history", 403, bob)

		f.Grant("anonymous", "pull:**")
		f.See(n, "/team/app?tab=access", 200, olga, "without logging in")
	})
}

func TestAddingAndRollingBackTags(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithPages(t, 1, nil)
		n := f.Nodes[0]
		d := pushVersions(f, "team/app", "1", "2", "3")
		f.User("root", "admin:**")
		f.User("bob", "pull:team/**")
		root, bob := logIn(f, n, "root"), logIn(f, n, "bob")

		point := func(path, version, replace string) apitest.Answer {
			return submit(f, n, path, root,
				"repository=team/app", "tag=prod", "digest="+d[version], "replace="+replace, "to=/team/app")
		}

		follow(f, point("/-/tag/add", "1", ""), root, "team/app:prod now points to", "!Roll back")
		f.Seen(point("/-/tag/add", "2", ""), 409)
		follow(f, point("/-/tag/add", "2", "yes"), root, "Roll back team/app:prod to 1?")
		follow(f, point("/-/tag/add", "3", "yes"), root, "Roll back team/app:prod to 2?")

		// A second rollback goes further back, instead of returning to the bad image.
		follow(f, point("/-/tag/set", "2", "yes"), root, "Roll back team/app:prod to 1?")
		f.See(n, "/team/app?tab=history", 200, root, "History of prod", "to 3?", "!History of 1")
		f.See(n, "/team/app?tab=history&tag=1", 200, root, "History of 1", "!History of prod")
		f.See(n, "/team/app", 200, bob, "!Roll back", `!href="#immutable"`)

		f.Propose(fsm.PutPolicy{Policy: fsm.Policy{Pattern: "team/app", Immutable: pattern.NewTagList("prod")}})
		f.See(n, "/team/app", 200, root, "!Roll back", `href="#immutable"`)
	})
}
