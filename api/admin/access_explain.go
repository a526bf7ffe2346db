package admin

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"time"

	"pier/api/access/accounts"
	"pier/api/access/auth"
	"pier/api/access/httpguard"
	"pier/api/apierr"
	"pier/api/client"
	"pier/fsm"
	"pier/internal/oci"
)

var errExplainsOthers error = apierr.New(403, apierr.Denied, "you can check your own permissions; checking those of "+
	"others needs the admin permission on **, or the owner permission on the repository's namespace")

// explainer tells callers who they are, and why a subject has or lacks a permission.
type explainer struct{ accessGuard }

func (e explainer) routes() []route {
	return []route{
		callRoute(client.WhoAmI, latest(e.whoAmI)),
		callRoute(client.DescribeAccount, latest(e.describeAccount)),
		callRoute(client.ExplainAccess, latest(e.explainAccess)),
	}
}

func (e explainer) whoAmI(_ context.Context, s *httpguard.Session, _ client.None) (client.Identity, error) {
	snapshot, err := e.access.Snapshot()
	if err != nil {
		return client.Identity{}, err
	}

	return identityOf(s.Caller().Unlimited(), snapshot), nil
}

func (e explainer) describeAccount(
	_ context.Context, s *httpguard.Session, in client.NameRequest,
) (client.Identity, error) {
	snapshot, err := e.access.Snapshot()
	if err != nil {
		return client.Identity{}, err
	}

	account, exists := snapshot.Permissions.Find(in.Name)
	if !exists || !s.Owns(account.Namespace) {
		return client.Identity{}, fsm.ErrPrincipalUnknown
	}

	// A provider's groups are those of the user's latest login.
	groups := slices.Concat(account.Groups, strings.Fields(snapshot.Stored.LoginGroups[in.Name]))
	caller := auth.Caller{Kind: account.Kind, Name: in.Name, Provider: account.Provider, Groups: groups}
	return identityOf(caller, snapshot), nil
}

func identityOf(caller auth.Caller, snapshot *httpguard.Snapshot) client.Identity {
	identity := client.Identity{
		Name:       cmp.Or(caller.Name, auth.Anonymous),
		Kind:       string(caller.Kind),
		Provider:   caller.Provider,
		ReadOnly:   caller.ReadOnly,
		Admin:      snapshot.Permissions.IsAdmin(caller),
		Groups:     toStrings(caller.Groups),
		Namespaces: toStrings(snapshot.Permissions.Namespaces(caller)),
		Grants:     grantsTo(caller, snapshot),
	}

	account, _ := snapshot.Permissions.Find(caller.Name)
	identity.Namespace = string(account.Namespace)
	for _, token := range account.Tokens {
		if token.ID == caller.PersonalToken {
			identity.Token = token.Name
		}
	}

	return identity
}

// grantsTo returns the grants that apply to a user or robot. The result is never nil.
func grantsTo(caller auth.Caller, snapshot *httpguard.Snapshot) []client.Grant {
	applying := []client.Grant{}
	if !caller.IsLoggedIn() {
		return applying
	}

	account, _ := snapshot.Permissions.Find(caller.Name)
	subjects := caller.Subjects()
	for _, grant := range snapshot.Stored.Grants {
		if slices.Contains(subjects, grant.Subject) && !snapshot.IsSuspended(grant) {
			applying = append(applying, accounts.ConfineGrant(accounts.DescribeGrant(grant), account.Namespace)...)
		}
	}
	return applying
}

// accessQuestion is a parsed client.ExplainRequest, with the access rules that answer it.
type accessQuestion struct {
	subject string
	right   auth.Right
	repo    string

	snapshot *httpguard.Snapshot
}

// explainAccess reports whether a subject has a permission on a repository, and why.
func (e explainer) explainAccess(
	ctx context.Context, s *httpguard.Session, in client.ExplainRequest,
) (client.Explanation, error) {
	q, err := e.parseQuestion(in)
	if err != nil {
		return client.Explanation{}, err
	}

	caller := s.Caller().Unlimited()
	switch {
	case caller.IsLoggedIn() && q.subject == caller.Name:
		return q.explainToSelf(caller), nil
	case s.IsAdmin():
		return e.explainToAdmin(ctx, s, q)
	case s.Manages(q.repo) && !q.right.IsClusterWide():
		return e.explainToOwner(ctx, s, q)
	}

	perms := q.snapshot.Permissions
	if lacksScope := perms.OwnsAny(caller) && !perms.OwnsAny(s.Caller()); lacksScope {
		return client.Explanation{}, httpguard.ErrLogin
	}
	return client.Explanation{}, errExplainsOthers
}

func (e explainer) parseQuestion(in client.ExplainRequest) (accessQuestion, error) {
	right, err := auth.ParseRight(in.Right)
	if err != nil {
		return accessQuestion{}, invalid(err)
	}

	if right.IsClusterWide() {
		in.Repository = "any" // The result is the same for every repository.
	}
	repo, err := oci.ParseRepo(in.Repository)
	if err != nil {
		return accessQuestion{}, err
	}
	repo, _ = e.mirror.Upstreams().Resolve("", repo)

	snapshot, err := e.access.Snapshot()
	if err != nil {
		return accessQuestion{}, err
	}

	return accessQuestion{subject: in.Subject, right: right, repo: string(repo), snapshot: snapshot}, nil
}

// explainToSelf answers for the credentials of the request, and mentions only the caller's own grants.
func (q accessQuestion) explainToSelf(caller auth.Caller) client.Explanation {
	explanation := explainDecision(q.snapshot.Permissions, caller, q.right, q.repo)
	if explanation.Allowed {
		return explanation
	}

	withoutToken := caller
	withoutToken.PersonalToken = ""
	if explainDecision(q.snapshot.Permissions, withoutToken, q.right, q.repo).Allowed {
		return client.Explanation{Reason: "your account has this permission, but this personal token doesn't"}
	}

	explanation.NearMiss, explanation.Suggestion = nearMiss(grantsTo(caller, q.snapshot), caller, q.right, q.repo)
	return explanation
}

func (e explainer) explainToAdmin(
	ctx context.Context, s *httpguard.Session, q accessQuestion,
) (client.Explanation, error) {
	subject, isActive, err := e.callerFor(ctx, q.snapshot, q.subject)
	if err != nil {
		return client.Explanation{}, err
	}

	perms := q.snapshot.Permissions
	if !isActive {
		explanation := client.Explanation{Reason: whyInactive(perms, q.subject, e.access.Now())}
		if _, exists := perms.Find(q.subject); !exists {
			explanation.Suggestion = accounts.SimilarSubject(s, q.snapshot.Stored, q.subject)
		}
		return explanation, nil
	}

	if err := perms.CheckSuspension(subject); err != nil {
		reason := subject.Name + " is suspended until the provider " + subject.Provider + " confirms the user again"
		return client.Explanation{Reason: reason}, nil
	}

	explanation := explainDecision(perms, subject, q.right, q.repo)
	if !explanation.Allowed {
		all := accounts.ManagedGrants(s, q.snapshot.Stored)
		explanation.NearMiss, explanation.Suggestion = nearMiss(all, subject, q.right, q.repo)
	}
	return explanation, nil
}

// explainToOwner answers a question about a repository in one of the caller's namespaces. The answer names no grant or
// group from outside those namespaces, and a denial doesn't say whether the account exists or is disabled.
func (e explainer) explainToOwner(
	ctx context.Context, s *httpguard.Session, q accessQuestion,
) (client.Explanation, error) {
	denial := client.Explanation{Reason: "no grant allows it, or no such account can log in"}

	// Looking up a name that Pier doesn't know would let an owner search the LDAP directory.
	_, hasRecord := q.snapshot.Permissions.Find(q.subject)
	if isAccount := auth.CheckName(q.subject) == nil; isAccount && !hasRecord {
		return denial, nil
	}

	subject, isActive, err := e.callerFor(ctx, q.snapshot, q.subject)
	if err != nil || !isActive {
		return denial, err
	}

	explanation := explainDecision(q.snapshot.Permissions, subject, q.right, q.repo)
	if explanation.Allowed {
		if explanation.Grant != nil && !s.Manages(explanation.Grant.Pattern) {
			return client.Explanation{Allowed: true, Reason: "a grant from outside your namespace allows it"}, nil
		}
		return explanation, nil
	}

	visible := accounts.ManagedGrants(s, q.snapshot.Stored)
	granted := convertAll(visible, func(grant client.Grant) string { return grant.Subject })
	isHidden := func(group string) bool { return !slices.Contains(granted, auth.GroupSubject(group)) }
	subject.Groups = slices.DeleteFunc(slices.Clone(subject.Groups), isHidden)

	denial.NearMiss, denial.Suggestion = nearMiss(visible, subject, q.right, q.repo)
	return denial, nil
}

// callerFor returns a caller that stands for the subject of a grant. isActive is false if the subject names a user or
// robot that can't log in.
func (e explainer) callerFor(
	ctx context.Context, snapshot *httpguard.Snapshot, subject string,
) (caller auth.Caller, isActive bool, err error) {
	group, isGroup := strings.CutPrefix(subject, fsm.SubjectGroup)
	switch {
	case isGroup:
		return auth.Caller{Kind: auth.KindUser, Groups: []string{group}}, true, nil
	case subject == auth.Authenticated:
		return auth.Caller{Kind: auth.KindUser}, true, nil
	case subject == auth.Anonymous:
		return auth.AnonymousCaller(), true, nil
	}
	return e.access.Lookup(ctx, snapshot, subject)
}

// explainDecision names the grant that gives a caller a permission on a repository, or the reason for denying it.
func explainDecision(perms *auth.Permissions, caller auth.Caller, right auth.Right, repo string) client.Explanation {
	grant, allowed := perms.Decide(caller, right, repo)
	if allowed && right.IsClusterWide() {
		allowed = perms.HasOnCluster(caller, right)
	}

	account, _ := perms.Find(caller.Name)
	switch {
	case !allowed && right != auth.Pull && !account.Namespace.Contains(repo):
		return client.Explanation{Reason: "outside its namespace, the robot can only pull"}
	case !allowed && right == auth.Delete && perms.LacksPull(caller, right, repo):
		return client.Explanation{Reason: "deleting also needs the pull permission"}
	case !allowed:
		return client.Explanation{Reason: "no grant allows it"}
	case grant == auth.Grant{}:
		return client.Explanation{Allowed: true, Reason: "access control is off"}
	}

	return client.Explanation{
		Allowed: true,
		Grant:   &client.Grant{Subject: grant.Subject, Right: grant.Right.String(), Pattern: grant.Pattern},
		Reason:  grant.String(),
	}
}

// whyInactive explains why the named user or robot can't log in.
func whyInactive(perms *auth.Permissions, name string, now time.Time) string {
	p, known := perms.Find(name)
	switch {
	case !known:
		return "there is no such user or robot"
	case p.Disabled:
		return "the user or robot is disabled"
	case !p.Expires.IsZero() && !now.Before(p.Expires):
		return "the robot has expired"
	}
	return "the user's provider was removed, or doesn't admit the user"
}
