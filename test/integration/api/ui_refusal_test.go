package api

import (
	"bytes"
	"regexp"
	"slices"
	"strings"
	"testing"

	"pier/test/kit/apitest"
	"pier/test/kit/bubble"
)

// wantInRefusedForm is like Fixture.Seen, but looks only at the form that shows an error.
func wantInRefusedForm(f *apitest.Fixture, a apitest.Answer, status int, texts ...string) {
	f.Helper()
	forms := regexp.MustCompile(`(?s)<form.*?</form>`).FindAll(a.Content, -1)
	forms = slices.DeleteFunc(forms, func(form []byte) bool { return !bytes.Contains(form, []byte(`id="refusal"`)) })
	if len(forms) != 1 {
		f.Fatalf("%d forms show an error in this page, want one:\n%s", len(forms), a.Content)
	}

	a.Content = forms[0]
	f.Seen(a, status, texts...)
}

func TestRefusedFormKeepsItsValuesButNoSecrets(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f, n, root, _ := startWithOwner(t)
		f.Want(submit(f, n, "/-/limits", root, "allow=a.test b.test"), 303, "")

		for _, form := range []struct {
			page, id, action, fields string
			status                   int
			want                     string
		}{
			{"/-/namespaces", "add-namespace", "/-/namespace/add", "name=data owner=olga quota=lots", 400, `value="data"`},
			{"/-/namespaces", "add-namespace", "/-/namespace/add", `name="><script> owner=olga`, 400, "!<script>"},
			{"/-/access", "add-grant", "/-/access/grant", "subject=nobody right=delete pattern=a", 404, `"delete" selected`},
			{"/-/access", "add-user", "/-/access/user", "name=bob current=hunter2", 403, `value="bob"`},
			{"/-/access", "add-robot", "/-/access/robot", "name=ci right=push pattern= " + rootPassword, 400, `value="ci"`},
			{"/-/account", "password", "/-/account/password", "current=hunter2 password=hunter2a again=hunter2b", 400, "differ"},
			{
				"/-/webhook/edit", "webhook", "/-/webhook/add", "name=! url=https://a.test/hunter2 secret=hunter2",
				400, `value="!"`,
			},
			{
				"/-/trust", "trust-rule", "/-/trust", "name=ci any-job=yes claims=</textarea>",
				403, "&lt;/textarea&gt;</textarea>",
			},
			{"/-/limits", "robot-lifetime", "/-/limits", "robot-lifetime=long", 400, `value="long"`},
			{
				"/pay/app?tab=settings", "rename", "/-/repository/rename", "repository=pay/app name=A confirmed=yes",
				400, `value="A"`,
			},
		} {
			fields := append(strings.Fields(form.fields), "form="+form.id, "form-page="+form.page)
			response := submit(f, n, form.action, root, fields...)
			f.Seen(response, form.status, "!hunter2", "!Image not found")
			wantInRefusedForm(f, response, form.status, form.want)
		}

		key := "keys=-----BEGIN PRIVATE KEY-----\nhunter2"
		response := submit(f, n, "/-/signer/add", root, "name=a", key, "form=add-signer", "form-page=/-/signers")
		wantInRefusedForm(f, response, 400, "!hunter2")
	})
}

func TestRefusedFormShowsNoOtherPage(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f, n, _, olga := startWithOwner(t)

		for _, from := range []string{
			"/rival/?tab=access", "/-/upstreams", "/-/login/provider", "/-/activity.csv", "/pay/app:v1?manifest",
			"/-/assets/pier.js", "/?q=pay/app:v1", "/a/../-/access", "//other.test", "https://other.test", "%", "*",
		} {
			response := submit(f, n, "/-/access/robot", olga,
				"name=pay-ci", "password=hunter2", "form=add-robot", "form-page="+from)
			f.Seen(response, 403, "The request failed", "needs your password", "<code>pay-ci</code>", "!hunter2")
		}
	})
}

func TestFormsOfOtherSitesAndExpiredSessions(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f, n, root, _ := startWithOwner(t)

		const fields = "subject=mallory&right=admin&pattern=**&form=add-grant&form-page=/-/access"
		forged := f.DoOn(n, "POST", "/-/access/grant?"+fields, fields, "Cookie: "+root,
			"Content-Type: application/x-www-form-urlencoded", "Sec-Fetch-Site: cross-site")
		f.Seen(forged, 403, "!mallory")
		f.See(n, "/-/access/grant?"+fields, 404, root, `!value="mallory"`)

		expired := submit(f, n, "/-/access/user", "pier=expired", "name=bob", "current=hunter2", "to=/-/access")
		f.Seen(expired, 401, "Log in, and then repeat", `value="/-/access"`, "<code>bob</code>", "!hunter2")
	})
}

func TestCreatingFormsWorkOrNameTheMissingStep(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f, n, root, olga := startWithOwner(t)

		f.See(n, "/pay/?tab=access", 200, olga, `name="pattern" value="pay/**"`)

		submit(f, n, "/-/access/robot", root, "name=ci", "right=push", "pattern=pay/**", "login=trust", rootPassword)
		f.See(n, "/-/access/ci", 200, root, "until it has a trust rule")
	})
}

func TestPolicyFormFoldsSectionsWithoutValues(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f, n, root, _ := startWithOwner(t)
		f.Want(submit(f, n, "/-/policy", root, "pattern=pay/**", "scanned-tags=v*", "fail-on=high"), 303, "")

		f.See(n, "/-/policy?pattern=pay/**", 200, root,
			"<details><summary>Signatures", "<details open><summary>Scans", `value="high" selected`)
	})
}

func TestRefusedFormDoesNotReturnForAnotherImage(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f, n, root, _ := startWithOwner(t)

		page := f.DoOn(n, "GET", "/pay/app:v1", "", "Cookie: "+root)
		match := regexp.MustCompile(`name="form" value="add-tag:(sha256:\w+)"`).FindSubmatch(page.Content)
		if match == nil {
			t.Fatalf("no form's ID names the image in this page:\n%s", page.Content)
		}

		addInvalidTag := func(digest string) apitest.Answer {
			return submit(f, n, "/-/tag/add", root,
				"repository=pay/app", "digest="+digest, "tag=-", "form=add-tag:"+digest, "form-page=/pay/app:v1")
		}

		wantInRefusedForm(f, addInvalidTag(string(match[1])), 400, `value="-"`)
		f.Seen(addInvalidTag("sha256:"+strings.Repeat("0", 64)), 400, "The request failed", "!<dialog")
	})
}

func TestAddUserGrantsAFirstPermission(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f, n, root, _ := startWithOwner(t)
		f.See(n, "/-/access", 200, root, "Pier generates the new user", "You are logged in as root.")

		addBob := func(pattern string) apitest.Answer {
			return submit(f, n, "/-/access/user", root, "name=bob", "right=push", "pattern="+pattern, rootPassword)
		}

		f.Seen(addBob("Shop"), 400)
		f.See(n, "/-/access/bob", 404, root)

		f.Seen(addBob("shop/**"), 200, "Password for bob", "!Next steps")
		f.See(n, "/-/access/bob", 200, root, "shop/**")
		f.See(n, "/-/activity", 200, root, "added the user", "push:shop/**")
	})
}
