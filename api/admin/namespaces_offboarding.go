package admin

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"pier/api/access"
	"pier/api/auth"
	"pier/fsm"
	"pier/images/propose"
	"pier/internal/pattern"
)

// offboarding wraps a handler that can end someone's ownership. It compares the owners before and after the change, and
// tells the caller how each former owner could still get in.
func offboarding[In, Out any](guard accessGuard, handle handler[In, Out]) handler[In, Out] {
	return func(ctx context.Context, s *access.Session, in In) (response Out, err error) {
		before, err := s.Snapshot(ctx, propose.Latest)
		if err != nil {
			return response, err
		}

		response, err = handle(ctx, s, in)
		if err != nil {
			return response, err
		}

		// The change is stored, so the call succeeds even if the caller has just given up their own access.
		_ = s.Wait(ctx, propose.LatestOrStale)
		if after, err := guard.access.Snapshot(); err == nil {
			guard.adviseOnFormerOwners(s, before, after)
		}
		return response, nil
	}
}

// ownership says that an account or a group owns a namespace through a grant to subject.
type ownership struct {
	holder, subject string
	namespace       pattern.Namespace
}

// ownerships returns the ownerships that are in effect and that the caller may see.
func ownerships(s *access.Session, snapshot *access.Snapshot) map[ownership]bool {
	members := map[string][]string{}
	if s.IsAdmin() {
		for _, account := range snapshot.Stored.Principals {
			reported := strings.Fields(snapshot.Stored.LoginGroups[account.Name])
			for _, subject := range convertAll(slices.Concat(account.Groups, reported), auth.GroupSubject) {
				members[subject] = append(members[subject], account.Name)
			}
		}
	}

	all := map[ownership]bool{}
	for _, grant := range snapshot.Stored.Grants {
		namespace, ok := auth.OwnedNamespace(grant.Right, grant.Pattern)
		if !ok || !s.Owns(namespace) {
			continue
		}

		for _, holder := range append(members[grant.Subject], grant.Subject) {
			if account, _ := snapshot.Permissions.Find(holder); !account.Disabled {
				all[ownership{holder, grant.Subject, namespace}] = true
			}
		}
	}
	return all
}

func (g accessGuard) adviseOnFormerOwners(s *access.Session, before, after *access.Snapshot) {
	var steps []string
	var affected []pattern.Namespace

	current := ownerships(s, after)
	for former := range ownerships(s, before) {
		if !current[former] {
			steps = append(steps, remainingGrants(s, after, former)...)
			affected = append(affected, former.namespace)
		}
	}

	slices.Sort(steps)
	slices.Sort(affected)
	g.adviseOnCredentials(s, slices.Compact(steps), slices.Compact(affected)...)
}

// remainingGrants says how to revoke each grant that a former owner still has in the namespace. Only administrators
// learn about the grants of that person's groups.
func remainingGrants(s *access.Session, snapshot *access.Snapshot, former ownership) []string {
	account, _ := snapshot.Permissions.Find(former.holder)
	reported := strings.Fields(snapshot.Stored.LoginGroups[former.holder])

	var steps []string
	for _, grant := range snapshot.Stored.Grants {
		letsAllChange := grant.Subject == auth.Authenticated && grant.Right != auth.Pull.String()

		var command string
		switch group, isGroup := strings.CutPrefix(grant.Subject, fsm.SubjectGroup); {
		case grant.Subject == former.holder, letsAllChange, isGroup && slices.Contains(reported, group) && s.IsAdmin():
			command = "pier access revoke " + grantArguments(grant)
		case isGroup && slices.Contains(account.Groups, group) && s.IsAdmin():
			command = "pier group rm " + group + " " + former.holder
		default:
			continue
		}

		if s.Manages(grant.Pattern) && len(former.namespace.Narrow(pattern.Pattern(grant.Pattern))) > 0 {
			steps = append(steps, fmt.Sprintf("%s is still granted %s on %s; revoke it with `%s`",
				former.holder, grant.Right, grant.Pattern, command))
		}
	}
	return steps
}

// adviseOnCredentials adds the given steps to the response, followed by one for each credential in the namespaces.
func (g accessGuard) adviseOnCredentials(s *access.Session, steps []string, affected ...pattern.Namespace) {
	var previous pattern.Namespace
	for _, namespace := range affected {
		if previous != "" && previous.Includes(namespace) {
			continue // The enclosing namespace has covered these entries.
		}
		previous = namespace

		entries, err := g.entriesOf(namespace)
		if err != nil {
			s.Request.Warn("can't list the credentials of " + string(namespace) + "; run `pier doctor`")
		}

		for _, entry := range entries {
			if entry.advice != "" {
				steps = append(steps, entry.advice)
			}
		}
	}

	s.Request.Advise(steps,
		"`pier access ls`, `pier robot trust ls`, `pier robot ls`, `pier webhook ls`, `pier signer ls`")
}
