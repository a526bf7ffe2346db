package api

import (
	"testing"

	"pier/test/kit/apitest"
	"pier/test/kit/bubble"
)

func TestGroupPageEditsMembersAndWarns(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithPages(t, 1, nil)
		n := f.Nodes[0]
		f.PushImage(n, "team/app", "1", "")
		f.User("root", "admin:**")
		f.User("alice", "owner:other/**")
		f.Grant("group:dev", "push:team")
		root := logIn(f, n, "root")

		const page = "/-/access/group:dev"
		f.See(n, page, 200, root, "The group dev has no known members.", "Did you mean team/**?", "Add member")

		form := []string{"group=dev", "members=alice", "to=" + page}
		f.Seen(submit(f, n, "/-/access/group/add", logIn(f, n, "alice"), form...), 403)
		f.WantHeader(submit(f, n, "/-/access/group/add", root, form...), "Location: "+page)
		f.See(n, page, 200, root, `href="/-/access/alice"`, "!no known members")
		f.See(n, "/-/access?who=alice&right=push&repository=team/app", 200, root, "would need team/**")

		f.WantHeader(submit(f, n, "/-/access/group/remove", root, form...), "Location: "+page)
		f.See(n, page, 200, root, `!href="/-/access/alice"`)
	})
}
