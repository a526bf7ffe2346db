package api

import (
	"testing"

	"pier/test/kit/bubble"
)

func TestSettingsAndPublicTabFollowTheGrants(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f, n, root, _ := startWithOwner(t)
		const settings, publicTab = "/pay/app?tab=settings", "/-/access?kind=public"

		f.See(n, settings, 200, root, "This repository is private", `href="/-/access/anonymous?pattern=pay%2fapp"`)
		f.See(n, publicTab, 200, root, "Public <span>0<", "All repositories are private", `!<th scope="row">`)
		f.See(n, "/-/access/anonymous?pattern=pay/app", 200, root, `value="pull" selected`, `name="pattern" value="pay/app"`)

		f.Grant("authenticated", "pull:pay/**")
		f.See(n, settings, 200, root, "This repository is internal", `href="/-/access/authenticated?`)
		f.See(n, publicTab, 200, root, "Public <span>1<", "<b>All logged-in accounts", "!<b>Everyone")

		f.Grant("anonymous", "pull:pay/app")
		f.See(n, settings, 200, "", "This repository is public", "can change that", "!Change visibility", "!Danger zone")
		f.See(n, publicTab, 200, root, "Public <span>2<", "<b>Everyone")
	})
}

func TestSettingsSpellOutScopedRulesAndExclusions(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f, n, root, _ := startWithOwner(t)
		f.Want(submit(f, n, "/-/policy", root, "pattern=pay/**", "tags=pr-* !pr-main", "keep-last=5"), 303, "")

		f.See(n, "/pay/app?tab=settings", 200, root,
			"old tags that match <code>pr-*</code> (except <code>pr-main</code>), but keeps", "the 5 newest images")
	})
}
