package ui_test

import (
	"regexp"
	"strings"
	"testing"

	"pier/fsm"
	"pier/test/kit/apitest"
	"pier/test/kit/bubble"
)

// wantInRefusedForm is like Fixture.Seen, but looks only at the form that shows an error.
func wantInRefusedForm(f *apitest.Fixture, a apitest.Answer, status int, texts ...string) {
	f.Helper()
	form := regexp.MustCompile(`(?s)<form[^>]*><div class="refusal".*?</form>`).Find(a.Content)
	if form == nil {
		f.Fatalf("no form shows an error in this page:\n%s", a.Content)
	}

	a.Content = form
	f.Seen(a, status, texts...)
}

func TestRefusedFormKeepsItsValuesButNoSecrets(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f, n, root, _ := startWithOwner(t)
		f.Want(submit(f, n, "/-/limits", root, "allow=a.test b.test"), 303, "")

		for _, form := range []struct {
			path, fields string
			status       int
			want         string
		}{
			{"/-/namespace/add", "name=data owner=olga quota=lots to=/-/namespaces", 400, `value="data"`},
			{"/-/namespace/add", `name="><script> owner=olga to=/-/namespaces`, 400, "!<script>"},
			{"/-/access/grant", "subject=nobody right=delete pattern=a to=/-/access", 404, `"delete" selected`},
			{"/-/access/user", "name=bob current=hunter2 to=/-/access", 403, `value="bob"`},
			{"/-/access/robot", "name=ci right=push pattern= to=/-/access " + rootPassword, 400, `value="ci"`},
			{"/-/account/password", "current=hunter2 password=hunter2a again=hunter2b to=/-/account", 400, "differ"},
			{"/-/webhook/add", "name=! url=https://a.test/hunter2 secret=hunter2 from=/-/webhook/edit", 400, `value="!"`},
			{"/-/trust", "name=ci any-job=yes claims=</textarea>", 403, "&lt;/textarea&gt;</textarea>"},
			{"/-/limits", "robot-lifetime=long to=/-/limits", 400, `value="long"`},
			{"/-/repository/rename", "repository=pay/app name=A confirmed=yes to=/pay/app?tab=settings", 400, `value="A"`},
		} {
			response := submit(f, n, form.path, root, strings.Fields(form.fields)...)
			f.Seen(response, form.status, "!hunter2", "!Image not found")
			wantInRefusedForm(f, response, form.status, form.want)
		}

		key := "keys=-----BEGIN PRIVATE KEY-----\nhunter2"
		wantInRefusedForm(f, submit(f, n, "/-/signer/add", root, "name=a", key, "to=/-/signers"), 400, "!hunter2")
	})
}

func TestRefusedFormShowsNoOtherPage(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f, n, _, olga := startWithOwner(t)

		for _, to := range []string{
			"/rival/?tab=access", "/-/upstreams", "/-/login/provider", "/-/activity.csv", "/pay/app:v1?manifest",
			"/-/assets/pier.js", "/?q=pay/app:v1", "/a/../-/access", "//other.test", "https://other.test", "%", "*",
		} {
			response := submit(f, n, "/-/access/robot", olga, "name=pay-ci", "password=hunter2", "to="+to)
			f.Seen(response, 403, "The request failed", "needs your password", "<code>pay-ci</code>", "!hunter2")
		}
	})
}

func TestFormsOfOtherSitesAndExpiredSessions(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f, n, root, _ := startWithOwner(t)

		const fields = "subject=mallory&right=admin&pattern=**&to=/-/access"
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
		f.Propose(fsm.Finalize{To: fsm.Level})
		f.Want(submit(f, n, "/-/policy", root, "pattern=pay/**", "scanned-tags=v*", "fail-on=high"), 303, "")

		f.See(n, "/-/policy?pattern=pay/**", 200, root,
			"<details><summary>Signatures", "<details open><summary>Scans", `value="high" selected`)
	})
}
