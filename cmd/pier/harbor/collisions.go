package harbor

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"pier/api/access/auth"
	"pier/api/client"
	"pier/cmd/pier/apply"
	"pier/internal/pattern"
)

// heldSuffix ends the names of the files that would change what Pier already has. Applying the directory skips them.
const heldSuffix = ".held"

// comparison finds the collisions between a translation and Pier. Pier doesn't record where an entry or an image came
// from, so whatever equals Harbor's counts as the result of an earlier run.
type comparison struct {
	*translation
	pier *client.Client
	dir  string

	access       client.Access
	pierGroups   []client.Group
	policies     []client.Policy
	upstreams    []client.Upstream
	webhooks     []client.Webhook
	dismissals   []client.AllowlistEntry
	repositories []string
	// withTrash also has the names of the deleted repositories.
	withTrash []string

	// newGrants are only in the translation, and foreignGrants are only in Pier.
	newGrants, foreignGrants []client.Grant
}

// holdCollisions names each collision with Pier, and sets the affected entries aside. A project is held as a whole,
// because its grants and rules are safe only together.
func (t *translation) holdCollisions(ctx context.Context, pier *client.Client, dir string) error {
	c := &comparison{translation: t, pier: pier, dir: dir}
	if err := c.read(ctx); err != nil {
		return fmt.Errorf("read what Pier already has, which needs one of its administrators: %w", err)
	}

	c.compareUsers()
	c.compareGroups()
	c.compareWiderGrants()

	for _, r := range slices.Clone(t.global.Robots) {
		if c.compareRobot(ctx, "", r) {
			move(&t.global.Robots, &t.held.Robots, func(other apply.Robot) bool { return other.Name == r.Name })
			move(&t.global.Grants, &t.held.Grants, func(g client.Grant) bool { return g.Subject == r.Name })
		}
	}

	for _, p := range t.namespaces {
		before := len(t.Collisions)
		c.compareAccess(ctx, p)
		c.compareRules(ctx, p)

		if isSameCache := c.compareUpstreams(ctx, p); !isSameCache {
			if err := c.compareRepositories(ctx, p); err != nil {
				return fmt.Errorf("compare the project %q with Pier: %w", p.Name, err)
			}
		}

		if len(t.Collisions) > before {
			t.hold(p)
		}
	}
	return nil
}

// hold sets aside a project's file, and the administrators' entries for that project.
func (t *translation) hold(p *namespace) {
	p.fileName += heldSuffix
	move(&t.global.Grants, &t.held.Grants, func(g client.Grant) bool { return g.Pattern == p.pattern() })
	move(&t.global.Policies, &t.held.Policies, func(quota client.Policy) bool { return quota.Pattern == p.pattern() })
	move(&t.global.Upstreams, &t.held.Upstreams, p.isServedBy)
}

func (p project) isServedBy(u apply.Upstream) bool { return u.Settings["as"] == p.Name }

// move transfers the matching entries from one section to another. An emptied section becomes nil, and isn't written.
func move[T any](from, to *[]T, matches func(T) bool) {
	var kept []T
	for _, entry := range *from {
		if matches(entry) {
			*to = append(*to, entry)
		} else {
			kept = append(kept, entry)
		}
	}
	*from = kept
}

func fetch[T any](ctx context.Context, pier *client.Client, call client.Call[client.None, T], result *T) (err error) {
	*result, err = call.Do(ctx, pier, client.None{})
	return err
}

func (c *comparison) read(ctx context.Context) (err error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()

	// This request comes first, because an owner would get shortened lists from the others.
	if err := fetch(ctx, c.pier, client.ListGroups, &c.pierGroups); err != nil {
		return err
	}

	c.withTrash, err = c.pier.RepositoriesWithTrash(ctx)
	if err != nil {
		return err
	}

	c.repositories, err = c.pier.Repositories(ctx)
	err = errors.Join(err,
		fetch(ctx, c.pier, client.ListAccess, &c.access),
		fetch(ctx, c.pier, client.ListPolicies, &c.policies),
		fetch(ctx, c.pier, client.ListUpstreams, &c.upstreams),
		fetch(ctx, c.pier, client.ListWebhooks, &c.webhooks),
		fetch(ctx, c.pier, client.ListAllowlist, &c.dismissals))
	if err != nil {
		return err
	}

	translated := slices.Clone(c.global.Grants)
	for _, p := range c.namespaces {
		translated = append(translated, p.file.Grants...)
	}

	c.newGrants = without(translated, c.access.Grants)
	c.foreignGrants = without(c.access.Grants, translated)
	return nil
}

func without(grants, others []client.Grant) []client.Grant {
	return slices.DeleteFunc(slices.Clone(grants), func(g client.Grant) bool { return slices.Contains(others, g) })
}

func hasSubject(grants []client.Grant, subject string) bool {
	return slices.ContainsFunc(grants, func(g client.Grant) bool { return g.Subject == subject })
}

func (c *comparison) report(format string, args ...any) {
	c.Collisions = append(c.Collisions, "Pier already has "+fmt.Sprintf(format, args...))
}

// differs reports whether `pier apply` would change or refuse the entries of a file, whose names exist in Pier.
func (c *comparison) differs(ctx context.Context, file apply.File) bool {
	changes, err := apply.Plan(ctx, c.pier, file, apply.Options{Dir: c.dir, Warn: func(string) {}})
	return err != nil || len(changes) > 0
}

// compareUsers names each user who already has an account, because that may be somebody else's.
func (c *comparison) compareUsers() {
	for _, account := range c.access.Principals {
		if slices.Contains(c.Users, account.Name) && hasSubject(c.newGrants, account.Name) {
			c.report("the %s %q; unless that is Harbor's user, delete its grants from the files", account.Kind, account.Name)
			c.holdNewAdmin(account.Name)
		}
	}
}

// holdNewAdmin keeps a namesake from becoming an administrator. The other grants stay, because administrators often
// create the accounts first, and `pier apply` says which images each of those grants opens.
func (c *comparison) holdNewAdmin(subject string) {
	admin := client.Grant{Subject: subject, Right: auth.Admin.String(), Pattern: pattern.All}
	if slices.Contains(c.newGrants, admin) {
		move(&c.global.Grants, &c.held.Grants, func(g client.Grant) bool { return g == admin })
	}
}

// compareWiderGrants names Pier's grants that reach into Harbor's projects from outside. It holds nothing back, because
// those grants apply to the imported images whatever the files say.
func (c *comparison) compareWiderGrants() {
	for _, g := range c.foreignGrants {
		right, _ := auth.ParseRight(g.Right)
		if operatesCluster := right.IsClusterWide() || (right == auth.Admin && g.Pattern == pattern.All); operatesCluster {
			continue
		}

		i := slices.IndexFunc(c.namespaces, func(p *namespace) bool {
			name := pattern.Namespace(p.Name)
			return !name.Contains(g.Pattern) && len(name.Narrow(pattern.Pattern(g.Pattern))) > 0
		})
		if i >= 0 {
			c.report("the grant `%s %s %s`, which also applies in projects such as %q",
				g.Subject, g.Right, g.Pattern, c.namespaces[i].Name)
		}
	}
}

// compareGroups also names a group without members, because Harbor's people would get its existing grants.
func (c *comparison) compareGroups() {
	names := slices.Collect(maps.Values(c.Groups))

	for _, g := range c.pierGroups {
		subject := auth.GroupSubject(g.Name)
		isUsed := len(g.Members) > 0 || len(g.Providers) > 0
		isMerged := hasSubject(c.foreignGrants, subject) || (isUsed && hasSubject(c.newGrants, subject))

		if isMerged && slices.Contains(names, g.Name) {
			c.report("the group %q; unless it has the same people, rename Harbor's group in the files", g.Name)
			c.holdNewAdmin(subject)
		}
	}
}

// compareRobot reports whether another account has the name or the login of a robot.
func (c *comparison) compareRobot(ctx context.Context, scope string, r apply.Robot) bool {
	r.SecretFile = ""
	file := apply.File{Namespace: scope, Robots: []apply.Robot{r}}

	for _, account := range c.access.Principals {
		names := []string{account.Name, account.Login}
		if !slices.Contains(names, r.Name) && !slices.Contains(names, r.Login) {
			continue
		}

		if hasSubject(c.foreignGrants, r.Name) || c.differs(ctx, file) {
			c.report("the %s %q, which differs from Harbor's %q", account.Kind, account.Name, r.Login)
			return true
		}
	}
	return false
}

// compareAccess looks at a project's grants, robots and webhooks.
func (c *comparison) compareAccess(ctx context.Context, p *namespace) {
	for _, g := range c.foreignGrants {
		if pattern.Namespace(p.Name).Contains(g.Pattern) {
			c.report("the grant `%s %s %s`, which Harbor's project lacks", g.Subject, g.Right, g.Pattern)
		}
	}

	for _, r := range p.file.Robots {
		c.compareRobot(ctx, p.Name, r)
	}

	for _, h := range p.file.Webhooks {
		file := apply.File{Namespace: p.Name, Webhooks: []apply.Webhook{h}}
		for _, existing := range c.webhooks {
			if existing.Name == h.Name && (existing.Host != c.WebhookHosts[h.Name] || c.differs(ctx, file)) {
				c.report("a different webhook %q", h.Name)
			}
		}
	}
}

// compareRules looks at a project's policies, quota and allowlist.
func (c *comparison) compareRules(ctx context.Context, p *namespace) {
	byScope := map[string][]client.Policy{"": c.global.Policies, p.Name: p.file.Policies}

	for _, existing := range c.policies {
		if !pattern.Namespace(p.Name).Contains(existing.Pattern) {
			continue
		}

		for _, policy := range byScope[existing.Namespace] {
			file := apply.File{Namespace: existing.Namespace, Policies: []client.Policy{policy}}
			if policy.Pattern == existing.Pattern && c.differs(ctx, file) {
				c.report("a different policy for %s", policy.Pattern)
			}
		}
	}

	// The expiry can't be compared, because it may depend on the day of the translation.
	for _, entry := range p.file.Allowlist {
		for _, existing := range c.dismissals {
			isSame := existing.Namespace == p.Name && existing.Pattern == entry.Pattern && existing.ID == entry.ID
			if isSame && existing.Reason != entry.Reason {
				c.report("a different allowlist entry %q for %s", entry.ID, entry.Pattern)
			}
		}
	}
}

// compareUpstreams looks for upstreams with the project's registry or prefix. It reports whether the project is a
// proxy cache that Pier already has, in which case the two may have cached different images.
func (c *comparison) compareUpstreams(ctx context.Context, p *namespace) (isSameCache bool) {
	var cache apply.Upstream
	if i := slices.IndexFunc(c.global.Upstreams, p.isServedBy); i >= 0 {
		cache = c.global.Upstreams[i]
	}

	for _, existing := range c.upstreams {
		hasName := existing.Name == cache.Name
		hasPrefix := strings.HasPrefix(cmp.Or(existing.Settings["as"], existing.Name)+"/", p.Name+"/")

		if hasName && !c.differs(ctx, apply.File{Upstreams: []apply.Upstream{cache}}) {
			isSameCache = true
		} else if hasName || hasPrefix {
			c.report("the upstream %q, which differs from Harbor's project %q", existing.Name, p.Name)
		}
	}
	return isSameCache
}

// compareRepositories looks at the images and READMEs that Pier has under a project's name.
func (c *comparison) compareRepositories(ctx context.Context, p *namespace) error {
	for _, name := range c.withTrash {
		if !pattern.Namespace(p.Name).Contains(name) {
			continue
		}

		if !slices.Contains(c.repositories, name) {
			c.report("the repository %s in its trash, which the project's members could restore", name)
			continue
		}

		foreign, err := c.foreignImages(ctx, p, name)
		if err != nil {
			return err
		}
		if len(foreign) > 0 {
			c.report("images in %s that Harbor lacks, such as %s (%d in all)", name, foreign[0], len(foreign))
		}
	}

	for _, r := range p.file.Repositories {
		if !slices.Contains(c.repositories, r.Name) {
			continue
		}

		texts, err := client.GetReadme.Do(ctx, c.pier, client.RepositoryName{Repository: r.Name})
		if err != nil {
			return err
		}
		if texts.Readme != "" && c.differs(ctx, apply.File{Namespace: p.Name, Repositories: []apply.Repository{r}}) {
			c.report("a different README for %s", r.Name)
		}
	}
	return nil
}

// foreignImages returns the tags and digests of those images in one of Pier's repositories that Harbor's lacks.
// Harbor may have collected untagged images since an import, so they count only if the two share no tagged image.
func (c *comparison) foreignImages(ctx context.Context, p *namespace, repo string) (foreign []string, _ error) {
	var artifacts []struct{ Digest string }
	if slices.ContainsFunc(p.repositories, func(r repository) bool { return r.Name == repo }) {
		if err := list(ctx, c.client, artifactsPath(repo), &artifacts); err != nil {
			return nil, err
		}
	}

	inHarbor := map[string]bool{}
	for _, a := range artifacts {
		inHarbor[a.Digest] = true
	}

	tags, err := c.imageTags(ctx, repo)
	if err != nil {
		return nil, err
	}

	for _, tag := range tags {
		if !inHarbor[tag.Digest] {
			foreign = append(foreign, tag.Name)
		}
	}
	if len(foreign) < len(tags) {
		return foreign, nil
	}

	untagged, err := c.pier.UntaggedImages(ctx, repo)
	for _, d := range untagged {
		if !inHarbor[d.String()] {
			foreign = append(foreign, d.String())
		}
	}
	return foreign, err
}

// imageTags returns a repository's tags in Pier, except for those of attachments, which Harbor doesn't list.
func (c *comparison) imageTags(ctx context.Context, repo string) (tags []client.Tag, _ error) {
	request := client.TagsRequest{Repository: repo, Fold: true}
	for {
		page, err := client.ListTags.Do(ctx, c.pier, request)
		if err != nil {
			return nil, err
		}

		tags = append(tags, page.Tags...)
		if page.Next == "" {
			return tags, nil
		}
		request.After = page.Next
	}
}
