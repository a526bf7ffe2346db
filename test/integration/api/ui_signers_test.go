package api

import (
	"strings"
	"testing"

	"pier/test/kit/apitest"
	"pier/test/kit/bubble"
	"pier/test/kit/cosign"
)

func TestCheckMarkIsShownOnlyForVerifiedSignatures(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithPages(t, 1, nil)
		key := cosign.NewKey()
		f.PushArtifact("team/app", key.Sign(f.PushArtifact("team/app", apitest.Runnable("1"))))

		want := func(text string, marked bool) {
			t.Helper()

			for _, path := range []string{"/team/app", "/team/app:1"} {
				page := f.See(f.Nodes[0], path, 200, "", text)
				if strings.Contains(string(page.Content), `href="#signature"`) != marked {
					t.Errorf("the page %s has a check mark = %t, want %t", path, !marked, marked)
				}
			}
		}

		want("unknown key", false)

		f.User("root")
		f.Grant("anonymous", "pull:**")
		root := logIn(f, f.Nodes[0], "root")

		post := func(path string, fields ...string) {
			t.Helper()

			f.Want(submit(f, f.Nodes[0], path, root, fields...), 303, "")
		}

		f.Seen(submit(f, f.Nodes[0], "/-/signer/add", root, "name=release", "keys="+key.Public()), 200,
			"add release to a policy")
		want("signed by release", true)

		post("/-/signer/set", "name=release", "keys="+cosign.NewKey().Public())
		want("unknown key", false)
		f.See(f.Nodes[0], "/-/policy?pattern=team/**&preview=yes&signers=release", 200, root,
			"1 of 1 tags would be blocked.", "unknown key")
		f.See(f.Nodes[0], "/-/signers", 200, root, "release", "BEGIN PUBLIC KEY")

		post("/-/signer/remove", "name=release")
		f.See(f.Nodes[0], "/-/signers", 200, root, "No signers yet")
	})
}
