package api

import (
	"html"
	"regexp"
	"testing"

	"pier/api/client"
	"pier/fsm"
	"pier/test/kit/apitest"
	"pier/test/kit/bubble"
	"pier/test/kit/cosign"
)

const olgasPassword = "current=olga's-password"

// startWithOwner starts a node, and returns the sessions of an administrator and of olga, who owns the namespace pay.
func startWithOwner(t *testing.T) (f *apitest.Fixture, n *apitest.Node, root, olga string) {
	t.Helper()
	f = apitest.WithPages(t, 1, nil)
	n = f.Nodes[0]

	pushVersions(f, "pay/app", "v1", "pr-1", "pr-2")
	pushVersions(f, "rival/app", "1")
	f.User("root", "admin:**")
	f.User("olga", "owner:pay/**")
	return f, n, logIn(f, n, "root"), logIn(f, n, "olga")
}

// TestOwnerCanFollowEveryLink crawls an owner's pages. None may be refused, mention another team, or have a form that
// is only for administrators.
func TestOwnerCanFollowEveryLink(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f, n, root, olga := startWithOwner(t)
		f.User("rival-user", "owner:rival/**")
		f.User("quinn", "pull:pay/**", "pull:rival/**")
		f.Grant("group:qa", "pull:pay/**")

		add := func(path string, fields ...string) {
			t.Helper()
			if a := submit(f, n, path, root, append(fields, "current=root's-password")...); a.StatusCode >= 400 {
				t.Fatalf("submitting the form %s failed: %s", path, a.Content)
			}
		}
		add("/-/limits", "allow=ci.test")
		add("/-/access/group/add", "group=qa", "members=rival-user")
		add("/-/policy", "pattern=**", "undo=30d")
		add("/-/signer/add", "name=release", "keys="+cosign.NewKey().Public())
		for _, team := range []string{"pay", "rival"} {
			name, namespace := "name="+team+"-ci", "namespace="+team
			add("/-/access/robot", name, namespace)
			add("/-/signer/add", "name=build", namespace, "keys="+cosign.NewKey().Public())
			add("/-/trust", name, "robot="+team+"-ci", "issuer=https://ci.test", "audience=pier", "claims=sub=a")
			add("/-/webhook/add", name, namespace, "url=https://ci.test", "registry=registry.test")
			add("/-/policy", "pattern="+team+"/**", namespace, "tags=pr-*", "keep-last=5")
		}
		f.See(n, "/-/access?kind=robot", 200, root, "namespace rival")
		f.See(n, "/-/signers", 200, olga, "Edit pay/build", "<b>release</b>", "!Edit release")

		links := regexp.MustCompile(`<a [^>]*href="(/[^"#]*)`)
		downloads := regexp.MustCompile(`^/-/file/|\.csv|\?manifest`)
		seen := map[string]bool{}
		for queue := []string{"/"}; len(queue) > 0; queue = queue[1:] {
			page := f.See(n, queue[0], 200, olga,
				"!rival", "!/-/access/user", "!/-/access/group/", `!action="/-/limits"`, `!value="backup"`)

			for _, match := range links.FindAllStringSubmatch(string(page.Content), -1) {
				link := html.UnescapeString(match[1])
				if !seen[link] && !downloads.MatchString(link) {
					seen[link] = true
					queue = append(queue, link)
				}
			}
		}

		for _, link := range []string{
			"/-/activity", "/-/signers", "/-/limits", "/-/access/quinn", "/-/access/group:qa", "/-/access/pay-ci",
			"/-/trust?name=pay-ci", "/-/webhook/edit?name=pay-ci", "/-/policy?pattern=pay%2fapp",
		} {
			if !seen[link] {
				t.Errorf("none of the owner's pages links to %s, want at least one link", link)
			}
		}

		for _, name := range []string{"rival-ci", "rival-user", "nobody"} {
			f.See(n, "/-/access/"+name, 200, olga, "No grants in your namespaces", "!Login method", "!rival/")
			f.See(n, "/-/trust?name="+name, 404, olga)
			f.See(n, "/-/webhook?name="+name, 404, olga)
		}
		f.See(n, "/-/policy?pattern=rival/**", 403, olga)
		f.See(n, "/-/access?who=quinn&right=pull&repository=rival/app", 403, olga, `role="alert"`, "!Yes,", "!No:")
	})
}

func TestOwnerFormsFollowTheLimits(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f, n, root, olga := startWithOwner(t)
		const public, rules = "/-/access/anonymous", "/-/access?kind=trust"

		f.See(n, public, 200, olga, "can&#39;t make images public", "!/-/access/grant")
		f.See(n, rules, 200, olga, "No host is allowed", "!Add trust rule", `!name="namespace"`)
		f.See(n, "/-/webhooks", 200, olga, "No host is allowed", "!Add webhook")

		limits := []string{"public=yes", "allow=ci.test", "to=/-/limits"}
		f.Seen(submit(f, n, "/-/limits", olga, limits...), 403)
		f.WantHeader(submit(f, n, "/-/limits", root, limits...), "Location: /-/limits")
		f.See(n, public, 200, olga, `<option value="pull"`, `!<option value="push"`)
		f.WantHeader(submit(f, n, "/-/access/grant", olga, "subject=anonymous", "right=pull", "pattern=pay/app"),
			"Location: "+public)

		f.Grant("olga", "owner:shop/**")
		hook := []string{"name=shop-cd", "namespace=shop", "url=https://other.test", "registry=registry.test"}
		hook = append(hook, "form=webhook", "form-page=/-/webhook/edit")
		f.Seen(submit(f, n, "/-/webhook/add", olga, hook...), 400, `value="shop-cd"`, `value="shop" selected`)
		f.Seen(submit(f, n, "/-/access/robot", olga, "name=shop-ci", "namespace=shop", "login=trust", olgasPassword),
			200, "shop-ci has no permissions", `href="/-/access/shop-ci"`)

		rule := []string{"name=shop-main", "robot=shop-ci", "issuer=https://ci.test", "audience=a", "claims=sub=a b\r\nc=d"}
		rule = append(rule, "to="+rules, "form=trust-rule", "form-page=/-/trust")
		f.Seen(submit(f, n, "/-/trust", olga, rule...), 403, "needs your password", `value="shop-main"`)
		f.Seen(submit(f, n, "/-/trust", olga, append(rule, olgasPassword)...), 200, "shop-ci has no permissions", rules)
		f.Grant("shop-ci", "push:shop/**")
		f.WantHeader(submit(f, n, "/-/trust", olga, append(rule, olgasPassword, "replace=yes")...), "Location: "+rules)
		f.See(n, rules, 200, olga, "<code>sub=a b</code>", "<code>c=d</code>", "!accepts no jobs")

		f.WantHeader(submit(f, n, "/-/limits", root, "public=no", "remove=ci.test"), "Location: /")
		f.See(n, rules, 200, olga, "accepts no jobs")
		f.See(n, public, 200, olga, "The grants on pay/app have no effect")

		f.WantHeader(submit(f, n, "/-/trust/remove", olga, "name=shop-main"), "Location: /")
		f.See(n, rules, 200, olga, "!shop-main")
	})
}

func TestPolicyFormsSaveRetentionRulesPerTagPattern(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f, n, root, olga := startWithOwner(t)
		f.Propose(fsm.PutPolicy{Policy: fsm.Policy{Pattern: "**", Undo: 30 * 24}})

		const policy = "/-/policy?pattern=pay/**"
		const preview = policy + "&preview=yes&tags=pr-*"
		f.See(n, policy, 200, olga, "set by the administrators", "30d", `!value="30d"`)
		f.See(n, policy+"&preview=yes&undo=1d", 403, olga, "loosen the undo period", "!>Save<")

		for _, session := range []string{olga, root} {
			save := func(fields ...string) apitest.Answer {
				return submit(f, n, "/-/policy", session, append(fields, "pattern=pay/**", "to=/-/policies")...)
			}

			// The form refuses a retention rule with an empty tags field, instead of applying the rule to all tags.
			f.See(n, policy+"&preview=yes&tags=&keep-last=1", 400, session, "needs tags", "!>Save<")
			f.Seen(save("tags=", "keep-last=1"), 400)

			f.See(n, preview+"&keep-last=1", 200, session, "1 of 3 tags", "<b>pr-1</b>", `"hidden" name="tags" value="pr-*"`)
			follow(f, save("tags=pr-*", "keep-last=1"), session, "1 for pr-*")
			follow(f, save("tags=dev-*", "keep-last=2"), session, "2 for dev-*")
			f.See(n, policy, 200, session, `name="keep-last" value=""`, "Edit pr-*")
			f.See(n, preview+"&keep-last=1", 200, session, "no changes to save")

			f.See(n, preview, 200, session, "Rules that will no longer apply", `"hidden" name="keep-last" value=""`)
			follow(f, save("tags=pr-*", "keep-last="), session, "no longer apply: keep-last 1 for pr-*", "2 for dev-*")

			f.See(n, policy+"&preview=yes&remove=yes", 200, session, "2 for dev-*", `"hidden" name="remove"`)
			follow(f, save("remove=yes"), session, "no longer apply: keep-last 2 for dev-*")
		}

		// An administrator edits a namespace's policy only by naming the namespace.
		f.Want(f.Admin(client.SetPolicy.Path, client.Policy{Pattern: "pay/**", Namespace: "pay", Undo: "40d"}), 200, "")
		f.See(n, policy, 200, root, "set by the owners of pay", `!value="40d"`)
		f.See(n, policy+"&namespace=pay", 200, root, `value="40d"`, `name="namespace" value="pay"`)
	})
}

func TestOwnerDismissesAFinding(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithPages(t, 1, nil)
		n := f.Nodes[0]
		d := f.PushConfigured("pay/app", "1", imageConfig, `{"os":"linux","architecture":"amd64"}`, "layer")
		f.PushFile("pay/app", apitest.File{Type: cycloneDX, Content: f.RecordedReport("grype.cdx.json"), Subject: d})
		f.User("root", "admin:**")
		f.User("olga", "owner:pay/**")
		f.User("quinn", "push:pay/**")
		olga := logIn(f, n, "olga")

		f.See(n, "/pay/app:1", 200, olga, "Dismiss CVE-2026-1234")
		f.See(n, "/pay/app:1", 200, logIn(f, n, "quinn"), "!/-/allowlist")
		f.See(n, "/-/allowlist?id=CVE-2026-1234&pattern=pay/app", 200, olga, `value="pay/app"`)

		submit(f, n, "/-/allowlist/add", olga, "id=CVE-2026-1234", "pattern=pay/app", "reason=unused", "expires=90d")
		f.See(n, "/-/allowlist", 200, olga, "unused", "Remove CVE-2026-1234")
		submit(f, n, "/-/allowlist/remove", olga, "id=CVE-2026-1234", "pattern=pay/app")
		f.See(n, "/-/allowlist", 200, olga, "The allowlist is empty")
	})
}

func TestNewPasswordComesWithTheMissingStep(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f, n, root, _ := startWithOwner(t)
		added := submit(f, n, "/-/access/user", root, rootPassword, "name=newcomer")
		f.Seen(added, 200, "Password for newcomer", "newcomer has no permissions yet; grant one on the Access page")
	})
}
