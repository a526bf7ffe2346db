package apply

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"pier/api/access/auth"
	"pier/api/client"
	"pier/internal/pattern"
)

// A file describes the entries of exactly one namespace, or else those of the administrators. That is its scope. Since
// no entry can name a namespace, applying an export can't move an entry, and pruning can't reach another team's.

// narrow moves the entries that don't belong to a namespace from the cluster's File to others.
func (c *cluster) narrow(scope pattern.Namespace) {
	c.Namespace = string(scope)
	c.leftOut = map[string][]string{}

	c.Robots, c.others.Robots = c.split("robots", c.Robots, func(r Robot) string { return c.robotNamespace(r.Name) })
	c.Grants, c.others.Grants = c.split("grants", c.Grants, c.grantNamespace)
	c.Trust, c.others.Trust = c.split("trust rules", c.Trust, func(r client.TrustRule) string { return r.Namespace })
	c.Policies, c.others.Policies = c.split("policies", c.Policies, func(p client.Policy) string { return p.Namespace })
	c.Signers, c.others.Signers = c.split("signers", c.Signers, func(s client.Signer) string { return s.Namespace })
	c.Webhooks, c.others.Webhooks = c.split("webhooks", c.Webhooks, func(h Webhook) string { return h.Namespace })
	c.Allowlist, _ = c.split("allowlist", c.Allowlist, func(e client.AllowlistEntry) string { return e.Namespace })
}

// split separates the entries in the cluster's scope from the others, and notes in leftOut who has those.
func (c *cluster) split[T any](what string, entries []T, namespaceOf func(T) string) (own, others []T) {
	own = []T{}
	for _, entry := range entries {
		namespace := namespaceOf(entry)
		if namespace == c.Namespace {
			own = append(own, entry)
			continue
		}

		others = append(others, entry)
		if namespace != "" && pattern.Namespace(c.Namespace).Contains(namespace) {
			c.leftOut[namespace] = union(c.leftOut[namespace], []string{what})
		}
	}

	return own, others
}

// robotNamespace returns the namespace of a robot. It is empty for the administrators' robots and for other subjects.
func (c *cluster) robotNamespace(name string) string {
	for _, principal := range c.access.Principals {
		if principal.Name == name {
			return principal.Namespace
		}
	}
	return ""
}

// grantNamespace returns the namespace in whose file a grant belongs. The cluster records only whether an owner made a
// grant, so such a grant goes to the innermost namespace that has owners. A robot's grants stay with the robot.
func (c *cluster) grantNamespace(grant client.Grant) string {
	if namespace := c.robotNamespace(grant.Subject); namespace != "" || !c.isDelegated(grant) {
		return namespace
	}

	scope := pattern.Namespace(c.Namespace)
	innermost := pattern.TopLevel(grant.Pattern)
	if scope.Contains(grant.Pattern) {
		innermost = cmp.Or(scope, innermost)
	}

	appointsTo, _ := auth.OwnedNamespace(grant.Right, grant.Pattern)
	for _, other := range c.access.Grants {
		owned, isOwner := auth.OwnedNamespace(other.Right, other.Pattern)

		// The file of a namespace decides who owns the namespaces that are nested in it.
		isAppointment := scope != "" && owned == appointsTo
		if isOwner && !isAppointment && owned.Contains(grant.Pattern) && innermost.Includes(owned) {
			innermost = owned
		}
	}

	return string(innermost)
}

func (c *cluster) isDelegated(grant client.Grant) bool {
	return slices.Contains(c.access.Delegated, grant)
}

// seenByOwner reports whether the caller is an owner, who sees neither users nor the rest of the registry.
func (c *cluster) seenByOwner() bool { return len(c.access.Namespaces) > 0 }

// checkScope returns an error unless the caller may manage a namespace, or the whole registry if scope is empty.
func (c *cluster) checkScope(scope pattern.Namespace) error {
	includesScope := func(owned string) bool { return pattern.Namespace(owned).Includes(scope) }
	if !c.seenByOwner() || slices.ContainsFunc(c.access.Namespaces, includesScope) {
		return nil
	}

	owned := strings.Join(c.access.Namespaces, " or ")
	if scope == "" {
		return fmt.Errorf("only administrators can configure the whole registry; add --namespace %s", owned)
	}
	return fmt.Errorf("you don't own the namespace %s; use --namespace %s, or ask an administrator", scope, owned)
}

// omissions describes the entries within the scope that belong in the files of other namespaces.
func (c *cluster) omissions() []string {
	var texts []string
	for _, namespace := range slices.Sorted(maps.Keys(c.leftOut)) {
		texts = append(texts, fmt.Sprintf("the entries of the namespace %s (%s); use --namespace %[1]s for those",
			namespace, strings.Join(c.leftOut[namespace], ", ")))
	}
	return texts
}

// scope returns the namespace to which the file applies, given the one that the user has requested, if any. It returns
// an error if the two differ, or if a namespace's file has a section that only administrators manage.
func (f File) scope(requested pattern.Namespace) (pattern.Namespace, error) {
	if f.Namespace == "" && requested == "" {
		return "", nil
	}

	scope, err := pattern.ParseNamespace(cmp.Or(f.Namespace, string(requested)))
	if err != nil {
		return "", err
	}
	if requested != "" && requested != scope {
		return "", fmt.Errorf("the file is for the namespace %s, not %s; change its namespace key or --namespace",
			scope, requested)
	}

	reserved := map[string]bool{
		"replication": f.Replication != nil,
		"limits":      f.Limits != nil,
		"groups":      f.Groups != nil,
		"providers":   f.Providers != nil,
		"upstreams":   f.Upstreams != nil,
	}
	maps.DeleteFunc(reserved, func(_ string, isPresent bool) bool { return !isPresent })
	if len(reserved) > 0 {
		return "", fmt.Errorf("the file of a namespace can't have %s; ask an administrator to apply that part",
			strings.Join(slices.Sorted(maps.Keys(reserved)), " or "))
	}

	return scope, nil
}

// limitFor chooses the maximum number of entries that applies to the file's scope.
func (p *planner) limitFor(administrators, namespace int) int {
	if p.Namespace == "" {
		return administrators
	}
	return namespace
}
