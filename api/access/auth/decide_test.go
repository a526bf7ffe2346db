package auth

import (
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"pier/internal/pattern"
)

func TestGrantPatternsMatchRepositories(t *testing.T) {
	for _, c := range []struct {
		pattern string
		yes, no []string
	}{
		{"team/app", []string{"team/app"}, []string{"team", "team/app/x", "team/ap", "team/appx", "x/team/app"}},
		{"team/*", []string{"team/app", "team/x.y"}, []string{"team", "team/a/b"}},
		{"team/**", []string{"team/app", "team/a/b/c"}, []string{"team", "teams/app"}},
		{"**", []string{"a", "a/b/c"}, nil},
		{"*", []string{"a", "abc"}, []string{"a/b"}},
		{"**/app", []string{"app", "a/app", "a/b/app"}, []string{"app/x", "xapp"}},
		{"a/**/b", []string{"a/b", "a/x/b", "a/x/y/b", "a/b/b"}, []string{"a", "b", "a/b/c"}},
		{"a/**/b/**", []string{"a/b/c", "a/x/b/y/z", "a/b/b/b"}, []string{"a/b", "a/x/c"}},
		{"ci-*", []string{"ci-1", "ci-"}, []string{"ci", "xci-1"}},
		{"*-x-*", []string{"a-x-b", "-x-", "a-x-x-b"}, []string{"a-x", "ax-b"}},
		{"a*b*c", []string{"abc", "aXbYc", "abbc"}, []string{"ab", "acb"}},
	} {
		if err := checkPattern(c.pattern); err != nil {
			t.Errorf("the valid pattern %q was rejected: %v", c.pattern, err)
		}

		d := NewPermissions(true, nil, []Grant{allow("u", Pull, c.pattern)})
		caller := Caller{Kind: KindUser, Name: "u"}
		for _, repo := range c.yes {
			if g, ok := d.Decide(caller, Pull, repo); !ok || g.Pattern != c.pattern {
				t.Errorf("a grant on %s doesn't apply to %s, but should", c.pattern, repo)
			}
		}

		for _, repo := range c.no {
			if _, ok := d.Decide(caller, Pull, repo); ok {
				t.Errorf("a grant on %s applies to %s, but shouldn't", c.pattern, repo)
			}
		}
	}
}

// Grants whose patterns share path segments must together allow exactly the repositories that they allow one by one.
func TestOverlappingPatternsMatchIndependently(t *testing.T) {
	patterns := []string{"a-*/x", "a-*/y", "a-b*/z", "a-*c/w", "**/deep", "**/deep/**", "a-*/**/v", "plain/x", "plain/*"}
	var grants []Grant
	for _, p := range patterns {
		grants = append(grants, allow(p, Pull, p))
	}

	shared := make([]Grant, 0, len(patterns))
	for _, p := range patterns {
		shared = append(shared, allow("u", Pull, p))
	}
	alone, together := NewPermissions(true, nil, grants), NewPermissions(true, nil, shared)

	for _, repo := range []string{
		"a-1/x", "a-1/y", "a-1/z", "a-bc/z", "a-bc/w", "a-c/w", "a-b/w", "deep", "x/deep", "deep/x", "deep/deep", "a-1/v",
		"a-1/q/r/v", "a-1/q", "plain/x", "plain/y", "plain",
	} {
		want := false
		for _, p := range patterns {
			_, ok := alone.Decide(Caller{Kind: KindUser, Name: p}, Pull, repo)
			if slow := slowMatch(strings.Split(p, "/"), strings.Split(repo, "/")); ok != slow {
				t.Errorf("the pattern %s matches %s = %v, want %v", p, repo, ok, slow)
			}
			want = want || ok
		}

		if g, ok := together.Decide(Caller{Kind: KindUser, Name: "u"}, Pull, repo); ok != want ||
			ok && !slowMatch(strings.Split(g.Pattern, "/"), strings.Split(repo, "/")) {
			t.Errorf("Decide for %s with all patterns = %v through %q, want %v, and only through a matching pattern",
				repo, ok, g.Pattern, want)
		}
	}
}

// Names and patterns accept exactly the allowed characters, up to the maximum length.
func TestNamesAndPatternsAcceptOnlyAllowedCharacters(t *testing.T) {
	name, segment := regexp.MustCompile(`^[A-Za-z0-9][A-Za-z0-9._@-]*$`), regexp.MustCompile(`^[a-z0-9._*-]+$`)

	for c := range 256 {
		for _, s := range []string{string([]byte{byte(c)}), string([]byte{'x', byte(c)})} {
			if got := CheckName(s) == nil; got != name.MatchString(s) {
				t.Errorf("the name %q is accepted: %v, want %v", s, got, !got)
			}
			if got := checkPattern(s) == nil; got != segment.MatchString(s) {
				t.Errorf("the pattern %q is accepted: %v, want %v", s, got, !got)
			}
		}
	}

	if err := errors.Join(CheckName(strings.Repeat("x", maxName)),
		checkPattern(strings.Repeat("x", maxPattern))); err != nil {
		t.Errorf("a name or pattern of the maximum length was rejected: %v", err)
	}
	if r, err := ParseRight("write"); err == nil {
		t.Errorf("ParseRight(\"write\") = %s, want an error", r)
	}
}

func TestInvalidGrantsAreRejected(t *testing.T) {
	for _, g := range []Grant{
		allow("", Pull, "a"), allow("a:b", Pull, "a"), allow("group:", Pull, "a"),
		allow("group:anonymous", Pull, "a"), allow("-a", Pull, "a"),
		allow(strings.Repeat("a", 65), Pull, "a"), allow("a", 0, "a"),
		allow("a", Pull|Push, "a"), allow("anonymous", Admin, "a"),
		allow("a", Pull, ""), allow("a", Pull, "/a"), allow("a", Pull, "a/"),
		allow("a", Pull, "a//b"), allow("a", Pull, "A"), allow("a", Pull, "a**"),
		allow("a", Pull, "**/**"), allow("a", Pull, "a?"),
		allow("a", Pull, strings.Repeat("a", 256)), allow("a\x00", Pull, "a"),
		allow("a", Backup, "team/**"), allow("a", Monitor, "app"), allow("anonymous", Report, "a"),
	} {
		if g.Validate() == nil {
			t.Errorf("the invalid grant %q was accepted, want an error", g)
		}
	}
	for _, g := range []Grant{allow("alice", Admin, "**"), allow("group:dev", Delete, "team/*"),
		allow("anonymous", Push, "public/**"), allow("archive", Backup, "**")} {
		if err := g.Validate(); err != nil {
			t.Errorf("the valid grant %v was rejected: %v", g, err)
		}
	}
}

// samplePermissions returns two policies with the same principals and grants: with access control, and without.
func samplePermissions() (on, off *Permissions) {
	principals := []Principal{
		{Name: "alice", Kind: KindUser, Groups: []string{"dev"}, Generation: 1}, {Name: "root", Kind: KindUser},
		{Name: "ci", Kind: KindRobot}, {Name: "sweep", Kind: KindRobot},
	}
	grants := []Grant{
		allow("alice", Push, "team/**"), allow("group:dev", Delete, "team/app"),
		allow("ci", Pull, "**"), allow("root", Admin, "**"),
		allow("anonymous", Pull, "public/*"), allow("alice", Admin, "mine/*"), allow("sweep", Delete, "mine/*"),
		allow("sweep", Delete, "public/*"),
	}
	return NewPermissions(true, principals, grants), NewPermissions(false, principals, grants)
}

// activeCaller returns the caller for an account, which must be active.
func activeCaller(t *testing.T, d *Permissions, name string) Caller {
	t.Helper()
	c, ok := d.Active(name, time.Now())
	if !ok {
		t.Fatalf("Active(%q) = false, want an active account", name)
	}
	return c
}

// The table lists the permissions that each kind of caller has on four repositories.
func TestDecideGivesEachCallerOnlyItsPermissions(t *testing.T) {
	d, off := samplePermissions()
	alice := activeCaller(t, d, "alice")
	ci := activeCaller(t, d, "ci")
	root := activeCaller(t, d, "root")
	sweep := activeCaller(t, d, "sweep")
	limited := alice
	limited.Scope = tokenScopeOf([]Scope{{"repository", "team/app", []string{"pull"}}})
	repos := []string{"team/app", "public/x", "mine/x", "other"}

	for _, c := range []struct {
		name   string
		d      *Permissions
		caller Caller
		want   [4]string // the permissions on each repository: p is pull, P is push, d is delete, and a is admin
	}{
		{"nobody", d, Caller{}, [4]string{"", "", "", ""}},
		{"anybody", d, AnonymousCaller(), [4]string{"", "p", "", ""}},
		{"alice", d, alice, [4]string{"pPd", "p", "pPda", ""}},
		{"alice with a token", d, limited, [4]string{"p", "", "", ""}},
		{"a robot", d, ci, [4]string{"p", "p", "p", "p"}},
		{"who may delete only what it may pull", d, sweep, [4]string{"", "pd", "", ""}},
		{"an administrator", d, root, [4]string{"pPda", "pPda", "pPda", "pPda"}},
		{"the operator", d, Operator(), [4]string{"pPda", "pPda", "pPda", "pPda"}},
		{"an unknown user", d, Caller{Kind: KindUser, Name: "eve"}, [4]string{"", "p", "", ""}},
		{"a user called like a group's subject", d, Caller{Kind: KindAnonymous, Name: "root"}, [4]string{"", "p", "", ""}},
		{"anybody, open", off, AnonymousCaller(), [4]string{"pPd", "pPd", "pPd", "pPd"}},
		{"nobody, open", off, Caller{}, [4]string{"", "", "", ""}},
	} {
		for i, repo := range repos {
			for j, right := range []Right{Pull, Push, Delete, Admin} {
				_, got := c.d.Decide(c.caller, right, repo)
				if want := strings.Contains(c.want[i], string("pPda"[j])); got != want {
					t.Errorf("caller %q: Decide(%s, %s) = %v, want %v", c.name, right, repo, got, want)
				}
			}
		}
	}

	if !d.LacksPull(sweep, Delete, "mine/x") || d.LacksPull(sweep, Delete, "other") {
		t.Error("LacksPull for a delete is false on mine/x or true on other, want true only where pull alone is missing")
	}
}

// This test covers the permissions that apply to all repositories or to the whole cluster.
func TestGlobalPermissionsNeedGlobalGrantsAndScopes(t *testing.T) {
	d, off := samplePermissions()
	alice, ci, root := activeCaller(t, d, "alice"), activeCaller(t, d, "ci"), activeCaller(t, d, "root")

	for _, c := range []struct {
		caller Caller
		want   bool
	}{{root, true}, {alice, false}, {ci, false}, {AnonymousCaller(), false}, {Operator(), true}, {Caller{}, false}} {
		if d.IsAdmin(c.caller) != c.want {
			t.Errorf("IsAdmin(%v) = %v, want %v", c.caller, !c.want, c.want)
		}
	}

	for _, c := range []struct {
		caller Caller
		right  Right
		want   bool
	}{{ci, Pull, true}, {ci, Push, false}, {alice, Pull, false}, {AnonymousCaller(), Pull, false}, {Operator(), Admin,
		true}, {root, Delete, true}} {
		if d.HasOnAll(c.caller, c.right) != c.want {
			t.Errorf("HasOnAll(%v, %s) = %v, want %v", c.caller, c.right, !c.want, c.want)
		}
	}

	token := root
	token.Scope = tokenScopeOf([]Scope{{"repository", "team/app", []string{"*", "admin"}}})
	if d.IsAdmin(token) || d.HasOnAll(token, Pull) {
		t.Error("IsAdmin or HasOnAll is true for a token that is scoped to one repository, want both false")
	}
	if token.Scope = tokenScopeOf([]Scope{ClusterScope()}); !d.IsAdmin(token) || d.HasOnAll(token, Pull) {
		t.Error("a token with the cluster scope has the wrong permissions, want IsAdmin true and HasOnAll(Pull) false")
	}

	public := NewPermissions(true, nil, []Grant{allow(Anonymous, Pull, "**")})
	if public.HasOnAll(Caller{}, Pull) || !public.HasOnAll(AnonymousCaller(), Pull) ||
		d.HasOnAll(Caller{Kind: KindAnonymous, Name: "root"}, Pull) {
		t.Error("HasOnAll(Pull) is wrong, want anonymous grants to apply to anonymous callers but not to the " +
			"zero Caller, and none of root's grants for an anonymous caller named root")
	}

	if off.IsAdmin(root) || off.IsAdmin(AnonymousCaller()) || off.HasOnAll(AnonymousCaller(), Admin) ||
		!off.HasOnAll(AnonymousCaller(), Push) {
		t.Error("a registry without access control allowed administration or refused pushes, want pushes but " +
			"no administration")
	}
}

func TestActiveAcceptsOnlyUsableAccounts(t *testing.T) {
	now := time.Unix(1000, 0)
	d := NewPermissions(true, []Principal{
		{Name: "gone", Kind: KindUser, Disabled: true}, {Name: "over", Kind: KindRobot, Expires: now},
		{Name: "soon", Kind: KindRobot, Expires: now.Add(time.Second)}, {Name: "lost", Kind: KindUser, Provider: "none"},
		{Name: "kept", Kind: KindUser, Provider: "corp"},
	}, nil, corp())
	for name, want := range map[string]bool{
		"gone": false, "lost": false, "kept": true, "over": false, "soon": true, "who": false, "": false,
	} {
		if _, ok := d.Active(name, now); ok != want {
			t.Errorf("Active(%q) = %v, want %v", name, ok, want)
		}
	}
}

// FuzzPattern checks that three implementations agree on whether a pattern matches a repository: Permissions.Decide,
// the pattern's Match method, and the naive slowMatch.
func FuzzPattern(f *testing.F) {
	f.Add("a/**/b*", "a/x/bc")
	f.Add("**/a/*/**", "a/a/b")

	f.Fuzz(func(t *testing.T, text, repo string) {
		parsed, err := pattern.ParseStrict(text)
		if err != nil {
			return
		}

		segments := strings.Split(repo, "/")
		want := slowMatch(strings.Split(text, "/"), segments)

		permissions := NewPermissions(true, nil, []Grant{allow("u", Pull, text)})
		if _, got := permissions.Decide(Caller{Kind: KindUser, Name: "u"}, Pull, repo); got != want {
			t.Errorf("a grant on %q applies to %q: %v, want %v", text, repo, got, want)
		}

		// Match is defined only for repository names, which have no empty segment.
		if got := parsed.Match(repo); got != want && !slices.Contains(segments, "") {
			t.Errorf("the pattern %q matches %q: %v, want %v", text, repo, got, want)
		}
	})
}

// slowMatch reports whether the pattern segments p match the name segments s. It is a reference implementation that
// tries all possibilities.
func slowMatch(p, s []string) bool {
	switch {
	case len(p) == 0:
		return len(s) == 0
	case p[0] == Everything && len(p) == 1:
		return len(s) > 0
	case p[0] == Everything:
		return slowMatch(p[1:], s) || len(s) > 0 && slowMatch(p, s[1:])
	}
	return len(s) > 0 && slowGlob(p[0], s[0]) && slowMatch(p[1:], s[1:])
}

func slowGlob(p, s string) bool {
	switch {
	case p == "":
		return s == ""
	case p[0] == '*':
		return slowGlob(p[1:], s) || s != "" && slowGlob(p, s[1:])
	}
	return s != "" && p[0] == s[0] && slowGlob(p[1:], s[1:])
}

// permissionsForManyUsers returns permissions with grants for 1,000 users, who are all in the same groups.
func permissionsForManyUsers(grants int, pattern func(i int) Grant) *Permissions {
	var principals []Principal
	for u := range 1000 {
		principals = append(principals,
			Principal{Name: fmt.Sprintf("user%d", u), Kind: KindUser, Groups: []string{"dev", "ops"}})
	}
	var all []Grant
	for i := range grants {
		all = append(all, pattern(i))
	}
	return NewPermissions(true, principals, all)
}

// populations holds generators for large sets of grants, each of which lets user5 push to team5/a/b/c/app-5x. The "own"
// set spreads the grants over the users. The other sets give all grants to one group, which is the slowest case.
var populations = map[string]func(i int) Grant{
	"own": func(i int) Grant {
		return allow(fmt.Sprintf("user%d", i%1000), Push, fmt.Sprintf("team%d/**/app-%d*", i%1000, i))
	},
	"group":       func(i int) Grant { return allow("group:ops", Push, fmt.Sprintf("team%d/**/app-%d*", i, i)) },
	"group-names": func(i int) Grant { return allow("group:ops", Push, fmt.Sprintf("team5/**/app-%dx", i)) },
	"group-globs": func(i int) Grant { return allow("group:ops", Push, fmt.Sprintf("team5/**/app-%d*", i)) },
}

// BenchmarkDecide measures an allowed and a refused decision among the grants of 1,000 users. Time and allocations must
// not grow with the number of grants.
func BenchmarkDecide(b *testing.B) {
	for _, kind := range slices.Sorted(maps.Keys(populations)) {
		for _, grants := range []int{10, 1000, 10_000} {
			d := permissionsForManyUsers(grants, populations[kind])
			c, _ := d.Active("user5", time.Now())
			for repo, want := range map[string]bool{"team5/a/b/c/app-5x": true, "team5/a/b/c/other": false} {
				b.Run(fmt.Sprintf("%s/%d/%v", kind, grants, want), func(b *testing.B) {
					b.ReportAllocs()
					for b.Loop() {
						if _, ok := d.Decide(c, Pull, repo); ok != want {
							b.Fatalf("Decide for %s = %v, want %v", repo, ok, want)
						}
					}
				})
			}
		}
	}
}

// Decide allocates no memory, however many grants there are.
func TestDecidingAllocatesNothing(t *testing.T) {
	for kind, pattern := range populations {
		d := permissionsForManyUsers(10_000, pattern)
		c, _ := d.Active("user5", time.Now())
		if n := testing.AllocsPerRun(100, func() { d.Decide(c, Pull, "team5/a/b/c/app-5x") }); n != 0 {
			t.Errorf("Decide with the grant set %q made %v allocations, want 0", kind, n)
		}
	}
}

// BenchmarkDirectory measures how long a node takes to rebuild the permissions after a change of users or grants.
func BenchmarkDirectory(b *testing.B) {
	for b.Loop() {
		permissionsForManyUsers(10_000, populations["own"])
	}
}

// Every repository on which a caller has a permission must begin with one of the name prefixes that Prefixes returns.
func TestPrefixesCoverAllPermittedRepositories(t *testing.T) {
	grants := []Grant{
		{Subject: "al", Right: Pull, Pattern: "team/app"}, {Subject: "al", Right: Push, Pattern: "x*/a"},
		{Subject: "al", Right: Delete, Pattern: "old/**"}, {Subject: "group:dev", Right: Pull, Pattern: "dev/**/base"},
		{Subject: Anonymous, Right: Pull, Pattern: "public/**"}, {Subject: "bo", Right: Pull, Pattern: "**"},
	}
	d := NewPermissions(true, nil, grants)
	al := Caller{Kind: KindUser, Name: "al", Groups: []string{"dev"}}

	if got, want := d.Prefixes(al, Pull), []string{"dev/", "public/", "team/app", "x"}; !slices.Equal(got, want) {
		t.Errorf("Prefixes = %q, want %q", got, want)
	}

	for _, repo := range []string{"dev/base", "dev/a/b/base", "public/a", "team/app", "x1/a", "x/a"} {
		if _, ok := d.Decide(al, Pull, repo); !ok ||
			!slices.ContainsFunc(d.Prefixes(al, Pull), func(p string) bool { return strings.HasPrefix(repo, p) }) {
			t.Errorf("%s is denied or matches none of the prefixes, want it allowed and matched", repo)
		}
	}

	for _, c := range []Caller{Operator(), {Kind: KindUser, Name: "bo"}} {
		if got := d.Prefixes(c, Pull); !slices.Equal(got, []string{""}) {
			t.Errorf("Prefixes for %s = %q, want only the empty prefix", c.Name, got)
		}
	}
}

// allow returns a grant of a permission on a pattern to subject, as an administrator would create it.
func allow(subject string, right Right, pattern string) Grant {
	return Grant{Subject: subject, Right: right, Pattern: pattern}
}
