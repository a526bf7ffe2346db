package api

import (
	"strings"
	"testing"

	"pier/api/client"
	"pier/cmd/pier/cli"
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

func TestNotationSignatureIsCalledNotVerified(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithPages(t, 1, nil)
		n := f.Nodes[0]
		platform := f.PushPlatform("app", "amd64")
		index := f.PushIndex("app", "1", platform)

		want := func(onPage, inCommand string) {
			t.Helper()

			for _, d := range []string{index.Digest.String(), platform.Digest.String()} {
				f.See(n, "/app@"+d, 200, "", onPage+"</span></dd>")

				verification := apitest.Decode[client.Verification](f, f.Do("GET", "/api/v1/verify?repository=app&digest="+d, nil))
				if got := cli.SignedBy(verification); !strings.Contains(got, inCommand) {
					t.Errorf("`pier image verify` says that the image %s, want %q", got, inCommand)
				}
			}
		}
		want("none", "has no signature")

		// By default, Notation gives the artifact type as the type of the configuration.
		notation := cosign.New("application/vnd.cncf.notary.signature", []byte("{}"), "application/jose+json", []byte("{}"))
		f.PushArtifact("app", notation.AttachedTo(index.Digest))
		want("not verified", "is not verified")

		f.PushArtifact("app", cosign.NewKey().Sign(index.Digest))
		want("unknown key", "unknown key")
	})
}
