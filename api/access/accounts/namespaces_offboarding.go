package accounts

import (
	"fmt"
	"slices"
	"strings"

	"pier/api/access/auth"
	"pier/api/client"
	"pier/fsm"
	"pier/internal/pattern"
)

// ownership says that an account or a group owns a namespace through a grant to subject.
type ownership struct {
	holder, subject string
	namespace       pattern.Namespace
}

// ownerships returns the ownerships that are in effect and that the caller may see.
func ownerships(s Session, snapshot *Snapshot) map[ownership]bool {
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

// ActiveOwners maps each namespace that the caller manages to the sorted names of the enabled accounts that own it.
// Only administrators may learn the members of a group, so other callers get the group itself. A namespace's robot
// doesn't count, because somebody has to manage it.
func ActiveOwners(s Session, snapshot *Snapshot) map[pattern.Namespace][]string {
	owners := map[pattern.Namespace][]string{}
	for owned := range ownerships(s, snapshot) {
		isGroup := strings.HasPrefix(owned.holder, fsm.SubjectGroup)
		isOwnRobot := NamespaceOfAccount(snapshot.Stored, owned.holder) != ""
		if !isOwnRobot && (!isGroup || !s.IsAdmin()) {
			owners[owned.namespace] = append(owners[owned.namespace], owned.holder)
		}
	}

	for namespace, names := range owners {
		slices.Sort(names)
		owners[namespace] = slices.Compact(names)
	}
	return owners
}

// AdviseOnFormerOwners tells the caller which namespaces have lost their last owner between two snapshots, and how each
// former owner could still get in.
func (a *Accounts) AdviseOnFormerOwners(s Session, before, after *Snapshot) {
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
	affected = slices.Compact(affected)

	var losses []string
	remaining := ActiveOwners(s, after)
	for _, namespace := range affected {
		if len(remaining[namespace]) == 0 {
			losses = append(losses, client.LostOwnerWarning(string(namespace)))
		}
	}

	a.AdviseOnCredentials(s, append(losses, slices.Compact(steps)...), affected...)
}

// remainingGrants says how to revoke each grant that a former owner still has in the namespace. Only administrators
// learn about the grants of that person's groups.
func remainingGrants(s Session, snapshot *Snapshot, former ownership) []string {
	account, exists := snapshot.Permissions.Find(former.holder)
	isRemoved := !exists && auth.CheckName(former.holder) == nil // A group has no record either.
	if isRemoved || account.Disabled {
		return nil
	}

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

// AdviseOnCredentials adds the given steps to the response, followed by one for each credential in the namespaces.
func (a *Accounts) AdviseOnCredentials(s Session, steps []string, affected ...pattern.Namespace) {
	var previous pattern.Namespace
	for _, namespace := range affected {
		if previous != "" && previous.Includes(namespace) {
			continue // The enclosing namespace has covered these entries.
		}
		previous = namespace

		entries, err := a.entriesOf(namespace)
		if err != nil {
			s.Warn("can't list the credentials of " + string(namespace) + "; run `pier doctor`")
		}

		for _, entry := range entries {
			if entry.advice != "" {
				steps = append(steps, entry.advice)
			}
		}
	}

	s.Advise(steps,
		"`pier access ls`, `pier robot trust ls`, `pier robot ls`, `pier webhook ls`, `pier policy signer ls`")
}
