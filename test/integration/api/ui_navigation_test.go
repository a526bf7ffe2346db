package api

import (
	"maps"
	"regexp"
	"slices"
	"strings"
	"testing"

	"pier/test/kit/apitest"
	"pier/test/kit/bubble"
)

// followNavigation opens every page to which the main navigation and the sub-navigation lead, and returns their sorted
// names. Each page must be allowed, and must mark its own link as the current one.
func followNavigation(f *apitest.Fixture, session string) string {
	f.Helper()
	menus := regexp.MustCompile(`(?s)<nav aria-label="Pages.*?</nav>`)
	links := regexp.MustCompile(`href="(/-/([^"]+))"`)

	seen := map[string]bool{}
	for queue := []string{"/"}; len(queue) > 0; queue = queue[1:] {
		page := f.See(f.Nodes[0], queue[0], 200, session, `href="`+queue[0]+`" aria-current="page"`)
		navigation := strings.Join(menus.FindAllString(string(page.Content), -1), "")

		for _, match := range links.FindAllStringSubmatch(navigation, -1) {
			if path, name := match[1], match[2]; !seen[name] {
				seen[name] = true
				queue = append(queue, path)
			}
		}
	}
	return strings.Join(slices.Sorted(maps.Keys(seen)), " ")
}

func TestNavigationOffersWhatVisitorsMayUse(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithPages(t, 1, nil)
		n := f.Nodes[0]
		n.Cluster = threeNodes{}
		n.Renew()
		pushVersions(f, "team/app", "1")

		const open = "access allowlist cluster connect find in-use policies security signers trash upstreams"
		if got := followNavigation(f, ""); got != open {
			t.Errorf("without access control, the navigation has %q, want %q", got, open)
		}

		for _, user := range []struct{ name, grant, want string }{
			{
				"root", "admin:**",
				"access activity allowlist cluster connect find in-use inventory limits namespaces policies security signers " +
					"trash upstreams webhooks",
			},
			{"olga", "owner:team/**",
				"access activity allowlist connect find limits namespaces policies security signers trash webhooks"},
			{"alice", "push:team/**", "connect find security trash"},
			{"bob", "pull:team/**", "connect find security"},
			{"mona", "monitor:**", "cluster connect"},
		} {
			f.User(user.name, user.grant)
			if got := followNavigation(f, logIn(f, n, user.name)); got != user.want {
				t.Errorf("with %s, the navigation has %q, want %q", user.grant, got, user.want)
			}
		}
	})
}
