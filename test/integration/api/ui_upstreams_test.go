package api

import (
	"strings"
	"testing"

	"pier/api/client"
	"pier/test/kit/apitest"
	"pier/test/kit/bubble"
)

func TestUpstreamPagesNeedAnAdministratorAndHidePasswords(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithPages(t, 1, nil)
		n := f.Nodes[0]
		f.User("root", "admin:**")
		f.User("alice", "push:hub/**")
		root, alice := logIn(f, n, "root"), logIn(f, n, "alice")
		f.See(n, "/", 200, alice, "Nothing has been pushed yet", "!/-/upstream")
		f.See(n, "/-/upstream?name=unknown", 404, root, "!Image not found")
		f.See(n, "/-/webhook?name=unknown", 404, root, "such webhook", "!Image not found")

		const name, secret = "127.0.0.1:1", "tangerine"
		form := []string{"name=http://" + name, "as=hub", "user=acme", "password=" + secret}
		form = append(form, "form=upstream", "form-page=/-/upstream/edit")
		f.Seen(submit(f, n, "/-/upstream/add", alice, form...), 403)
		f.Seen(submit(f, n, "/-/upstream/add", root, append(form, "limit=much")...), 400,
			"enter a size", `value="acme"`, "!"+secret)
		follow(f, submit(f, n, "/-/upstream/add", root, form...), root, "Saved the upstream", "Failures began")
		for _, path := range []string{"/-/upstreams", "/-/upstream?name=" + name, "/-/upstream/edit?name=" + name} {
			f.See(n, path, 403, alice, "!acme")
			f.See(n, path, 200, root, name, "!"+secret)
		}
		f.See(n, "/", 200, alice, "!docker push") // Every repository that alice may push to is now a read-only mirror.

		set := func(url string) apitest.Answer {
			return submit(f, n, "/-/upstream/set", root, "name="+name, "user=acme", "password=", "delay=3d", "url="+url)
		}
		follow(f, set("http://"+name), root, "<dd>3d</dd>")
		f.Seen(set("http://127.0.0.1:2"), 400, "needs the password again")
	})
}

func TestUpstreamFormAsksBeforeItPublishesPrivateImages(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithPages(t, 1, nil)
		n := f.Nodes[0]
		f.User("root")
		f.Grant("anonymous", "pull:public/**")
		root := logIn(f, n, "root")

		add := func(fields ...string) apitest.Answer {
			return submit(f, n, "/-/upstream/add", root, append(fields, "user=me", "password=swordfish")...)
		}

		f.Seen(add("name=192.0.2.1", "as=public/vendor"), 200, `name="publish"`, `action="/-/upstream/add"`, "!swordfish")
		f.See(n, "/-/upstreams", 200, root, "!192.0.2.1")

		f.Want(add("name=192.0.2.1", "as=public/vendor", "publish=yes"), 303, "")
		f.Want(add("name=192.0.2.2", "as=private"), 303, "")
	})
}

func TestEmptyAllowListOpensNoUpstream(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithPages(t, 1, nil)
		n := f.Nodes[0]
		f.User("root")
		root := logIn(f, n, "root")

		const name, advice = "127.0.0.1:1", "write **"
		wantRefusal := func(path string, settings client.UpstreamSettings) {
			t.Helper()

			got := f.Admin(path, client.UpstreamRequest{Name: "http://" + name, Settings: settings, Password: "secret"})
			if got.StatusCode != 400 || !strings.Contains(string(got.Content), advice) {
				t.Errorf("%s with %q = %d %s, want 400 and %q", path, settings, got.StatusCode, got.Content, advice)
			}
		}
		save := func(path, allow string) apitest.Answer {
			return submit(f, n, path, root, "name=http://"+name, "as=hub", "user=me", "password=secret", "allow="+allow,
				"form=upstream", "form-page=/-/upstream/edit")
		}

		// A script's empty value is suspect even for a new upstream, but a form's blank field isn't.
		wantRefusal(client.AddUpstream.Path, client.UpstreamSettings{"user": "me", "allow": ""})
		f.Want(save("/-/upstream/add", ""), 303, "")
		f.Want(save("/-/upstream/set", ""), 303, "")
		f.Want(save("/-/upstream/set", "lib/*"), 303, "")

		for _, empty := range []string{"", " ", ","} {
			wantRefusal(client.SetUpstream.Path, client.UpstreamSettings{"allow": empty})
			f.Seen(save("/-/upstream/set", empty), 400, advice)
		}
		f.See(n, "/-/upstream?name="+name, 200, root, "lib/*")

		f.Want(save("/-/upstream/set", "**"), 303, "")
		f.See(n, "/-/upstream?name="+name, 200, root, "!lib/*")
	})
}
