package api

import (
	"testing"

	"pier/test/kit/apitest"
	"pier/test/kit/bubble"
)

func TestInventoryPageIsForAdministrators(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithPages(t, 1, nil)
		f.User("root")
		f.User("alice", "pull:**")
		f.AddSigner("release")

		node := f.Nodes[0]
		f.See(node, "/-/inventory", 200, logIn(f, node, "root"), "release", "change it on the Access page",
			"!is incomplete", ">Signers</th>", "<dt>Key fingerprints</dt>", "<dt>Permission</dt><dd>pull</dd>", "!permission=")
		f.See(node, "/-/inventory", 403, logIn(f, node, "alice"), "!change it on the Access page")
	})
}
