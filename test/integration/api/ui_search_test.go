package api

import (
	"fmt"
	"testing"
)

func TestSearchFindsOnlyWhatTheVisitorMayPull(t *testing.T) {
	testSecurity(t, func(f securityFixture) {
		untagged := f.push("team/app", "1")
		visible := f.pushCritical("team/app", "1")
		hidden := f.pushCritical("secret/app", "1")
		f.push("team/unscanned", "1")
		f.User("root", "admin:**")
		f.Grant("anonymous", "pull:team/**")

		for _, text := range []string{"flask", "CVE-2026-1234"} {
			f.see("/?q="+text, `href="/team/app:1"`, "Images searched: 2.", "or an SBOM: 1.", "!secret/", "!data-load")
		}
		for _, text := range []string{visible.Encoded()[:12], visible.String()[:19], visible.String()} {
			f.see("/?q="+text, "/team/app@"+visible.String())
		}

		f.see("/?q=app:1", `href="/team/app:1"`, "!secret/", "!unscanned")
		f.see("/?q=secret/app:1", `!href="/secret/`)
		f.see("/?q="+visible.Encoded()[:11], "!/team/app@", "at least 12 characters")
		f.see("/?q="+hidden.Encoded()[:12], "!secret/")
		f.see("/?q="+untagged.Encoded()[:12], "!/team/app@")
	})
}

func TestSearchLimitsItsWork(t *testing.T) {
	testSecurity(t, func(f securityFixture) {
		var short string
		for i := range 21 {
			short = f.PushConfigured(fmt.Sprintf("app%02d", i), "1", imageConfig, "{}", "layer").Encoded()[:12]
		}

		f.see("/?q="+short, "/app19@", "!/app20@", "Only the first matching")
		f.see("/?q=app", `id="matches" data-load="/-/find?text=app"`, "!Images searched")
		f.see("/-/find?text=app", `id="matches"`)
	})
}
