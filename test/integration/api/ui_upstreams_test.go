package api

import (
	"testing"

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

		private := []string{"name=192.0.2.1", "as=public/vendor", "allow=acme/*"}
		f.Seen(add(private...), 200, `name="publish"`, `action="/-/upstream/add"`, "!swordfish")
		f.See(n, "/-/upstreams", 200, root, "!192.0.2.1")

		f.Want(add(append(private, "publish=yes")...), 303, "")
		f.Want(add("name=192.0.2.2", "as=private", "allow=acme/*"), 303, "")
		f.Want(add("name=192.0.2.3", "as=public/open"), 303, "")
	})
}

func TestUpstreamFormSetsAndClearsTheSelection(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithPages(t, 1, nil)
		n := f.Nodes[0]
		f.User("root")
		root := logIn(f, n, "root")

		const name, also = "127.0.0.1:1", "Also allowed"
		save := func(path string, fields ...string) {
			f.Want(submit(f, n, path, root, append(fields, "name=http://"+name, "as=hub")...), 303, "")
		}

		save("/-/upstream/add", "allow=lib/*", "also-public=true")
		f.See(n, "/-/upstream?name="+name, 200, root, "lib/*", also)

		save("/-/upstream/set", "allow=lib/*")
		f.See(n, "/-/upstream?name="+name, 200, root, "lib/*", "!"+also)

		save("/-/upstream/set", "allow=")
		f.See(n, "/-/upstream?name="+name, 200, root, "!lib/*")
	})
}
