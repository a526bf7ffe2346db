package client

import (
	"context"
	"strconv"
)

// NameRequest identifies the object that a call acts on, such as a provider, a signer or an upstream.
type NameRequest struct {
	// Name is the name of the object, or the ID of an invite.
	Name string `json:"name"`
}

func (r NameRequest) target() string { return r.Name }

// Provider is an external identity provider, which authenticates users who have no password in Pier. Exactly one of
// `ldap` and `oidc` must be set.
type Provider struct {
	// Name identifies the provider in Pier.
	Name string `json:"name"`
	// LDAP holds the settings of an LDAP provider.
	LDAP *LDAP `json:"ldap,omitempty"`
	// OIDC holds the settings of an OpenID Connect provider.
	OIDC *OIDC `json:"oidc,omitempty"`
	// RequireGroups limits logins to the members of at least one of these groups. They are named as at the provider,
	// which means by their DN for LDAP, and needn't be mapped.
	RequireGroups []string `json:"require_groups,omitempty" api:"nonempty"`
}

// LDAP configures an LDAP directory that verifies users' passwords.
type LDAP struct {
	// URLs lists the servers to try in turn. `ldaps://HOST` uses TLS, and `ldap://HOST` uses StartTLS.
	URLs []string `json:"urls"`
	// Insecure disables StartTLS for `ldap://` URLs, so that passwords are sent unencrypted.
	Insecure bool `json:"insecure,omitempty"`
	// CA holds PEM certificates to trust instead of the system's CAs.
	CA string `json:"ca,omitempty" api:"keys"`
	// BindDN is the DN of the account that searches the directory. If it is empty, searches are anonymous.
	BindDN string `json:"bind_dn,omitempty"`
	// BindPassword is the password for `bind_dn`. Responses never include it.
	BindPassword string `json:"bind_password,omitempty" api:"secret"`
	// Base is the base DN for user searches.
	Base string `json:"base"`
	// Filter is the search filter that finds one user. It must contain `{user}`, and defaults to `(uid={user})`.
	Filter string `json:"filter,omitempty"`
	// NameAttribute is the attribute that supplies the user's name in Pier. The default is `uid`.
	NameAttribute string `json:"name_attribute,omitempty"`
	// Groups configures how a user's groups are found.
	Groups LDAPGroups `json:"groups" api:"optional"`
}

// LDAPGroups configures how Pier finds a user's LDAP groups and maps them to its own groups. Unmapped groups are
// ignored.
type LDAPGroups struct {
	// Attribute is the attribute of a user's entry that lists group DNs. It defaults to `memberOf`, and is ignored if
	// `filter` is set.
	Attribute string `json:"attribute,omitempty"`
	// Base is the base DN of the groups. Groups outside it are ignored.
	Base string `json:"base,omitempty"`
	// Filter is a search filter that finds a user's groups. It must contain `{dn}` or `{user}`, as in `(member={dn})`.
	Filter string `json:"filter,omitempty"`
	// Map maps each group's DN to a group name in Pier.
	Map map[string]string `json:"map,omitempty"`
	// All automatically maps the groups under `base` that aren't listed in `map`.
	All bool `json:"all,omitempty"`
	// Prefix is prepended to the names of automatically mapped groups. With `x-`, `cn=Dev,ou=groups` becomes `x-dev`.
	Prefix string `json:"prefix,omitempty"`
}

// OIDC configures an OpenID Connect provider.
type OIDC struct {
	// Issuer is the provider's issuer URL.
	Issuer string `json:"issuer"`
	// Insecure allows an issuer that uses plain HTTP.
	Insecure bool `json:"insecure_http,omitempty"`
	// CA holds PEM certificates to trust instead of the system's CAs.
	CA string `json:"ca,omitempty" api:"keys"`
	// ClientID is Pier's OAuth client ID at the provider.
	ClientID string `json:"client_id"`
	// ClientSecret is Pier's OAuth client secret. Responses never include it.
	ClientSecret string `json:"client_secret,omitempty" api:"secret"`
	// IDTokens makes Pier also accept ID tokens that other programs obtained from the provider. Use it with care: if
	// the issuer lets CI jobs choose the audience of their tokens, such a job could log in as a user.
	IDTokens bool `json:"id_tokens,omitempty"`
	// Scopes lists the OAuth scopes to request in addition to those that Pier chooses. If the list contains `openid`,
	// Pier adds neither `profile` nor `groups`.
	Scopes []string `json:"scopes,omitempty"`
	// NameClaim is the claim that supplies the user's name in Pier. The default is `preferred_username`.
	NameClaim string `json:"name_claim,omitempty"`
	// GroupsClaim is the claim that lists the user's groups. The default is `groups`.
	GroupsClaim string `json:"groups_claim,omitempty"`
	// Map maps the provider's group names to group names in Pier.
	Map map[string]string `json:"map,omitempty"`
	// All automatically maps the groups that aren't listed in `map`.
	All bool `json:"all,omitempty"`
	// Prefix is prepended to the names of automatically mapped groups.
	Prefix string `json:"prefix,omitempty"`
}

// Kind returns "ldap" or "oidc". It returns an empty string unless exactly one of p.LDAP and p.OIDC is set.
func (p Provider) Kind() string {
	switch {
	case p.LDAP != nil && p.OIDC == nil:
		return "ldap"
	case p.OIDC != nil && p.LDAP == nil:
		return "oidc"
	}
	return ""
}

// Shown returns a copy of the provider that is safe to display, because its bind password and client secret are
// removed.
func (p Provider) Shown() Provider {
	if p.LDAP != nil {
		ldap := *p.LDAP
		ldap.BindPassword = ""
		p.LDAP = &ldap
	}

	if p.OIDC != nil {
		oidc := *p.OIDC
		oidc.ClientSecret = ""
		p.OIDC = &oidc
	}

	return p
}

// ProviderRequest adds or replaces an identity provider.
type ProviderRequest struct {
	// Provider is the complete configuration of the provider.
	Provider Provider `json:"provider"`
	// Replace allows overwriting a provider with the same name. If identities or groups may change their meaning,
	// that revokes the sessions and personal tokens of the provider's users.
	Replace bool `json:"replace,omitempty"`
	// KeepSecret keeps the bind password or client secret of the provider that is replaced. It is refused if the
	// secret would go to another server, be used for another account, or be protected by other TLS settings.
	KeepSecret bool `json:"keep_secret,omitempty"`
}

// Settings describes the fields of the request, apart from the name. They depend on the kind of the provider.
func (r *ProviderRequest) Settings() []Setting {
	settings := []Setting{
		{
			Name: "require-group", Field: &r.Provider.RequireGroups, Syntax: Lines,
			Help: "admit only members of this group, named as at the provider; repeat the flag to admit more groups",
		},
		{Name: "replace", Field: &r.Replace, Help: "replace an existing provider; asks before it revokes tokens"},
		{
			Name: "keep-secret", Field: &r.KeepSecret,
			Help: "with --replace, keep the stored bind password or client secret",
		},
	}

	switch r.Provider.Kind() {
	case "ldap":
		return append(r.Provider.LDAP.settings(), settings...)
	case "oidc":
		return append(r.Provider.OIDC.settings(), settings...)
	}
	return settings
}

func (l *LDAP) settings() []Setting {
	return append([]Setting{
		{
			Name: "url", Field: &l.URLs, Syntax: Address,
			Help: "ldaps://HOST, or ldap://HOST for StartTLS; repeat the flag for more servers",
		},
		{Name: "insecure-ldap", Field: &l.Insecure, Help: "use ldap:// without TLS, which exposes passwords"},
		{Name: "bind-dn", Field: &l.BindDN, Help: "DN to bind as when searching the directory (default anonymous)"},
		{
			Name: "bind-password", Flag: "bind-password-file", Field: &l.BindPassword, Syntax: SecretText,
			Help: "file with the password of --bind-dn; - for standard input",
		},
		{Name: "base", Field: &l.Base, Help: "base DN of the search for users"},
		{Name: "filter", Field: &l.Filter, Help: "filter that finds a user (default (uid={user}))"},
		{
			Name: "name-attribute", Field: &l.NameAttribute,
			Help: "attribute with the user's name in Pier; users must not be able to change it (default uid)",
		},
		{
			Name: "group-attribute", Field: &l.Groups.Attribute,
			Help: "attribute with the DNs of the user's groups (default memberOf)",
		},
		{Name: "group-base", Field: &l.Groups.Base, Help: "base DN of the groups; other groups are ignored"},
		{
			Name: "group-filter", Field: &l.Groups.Filter,
			Help: "filter that finds a user's groups, such as (member={dn}) or (memberUid={user})",
		},
	}, providerSettings(&l.CA, &l.Groups.Map, &l.Groups.All, &l.Groups.Prefix)...)
}

func (o *OIDC) settings() []Setting {
	return append([]Setting{
		{Name: "issuer", Field: &o.Issuer, Syntax: Address, Help: "URL of the issuer"},
		{
			Name: "insecure-http", Field: &o.Insecure,
			Help: "allow an issuer without TLS; an attacker on the network could then log in as any user",
		},
		{Name: "client-id", Field: &o.ClientID, Help: "client ID of Pier at the provider"},
		{
			Name: "client-secret", Flag: "client-secret-file", Field: &o.ClientSecret, Syntax: SecretText,
			Help: "file with the client secret, if the provider needs one; - for standard input",
		},
		{
			Name: "scope", Field: &o.Scopes,
			Help: "additional scope to request; repeatable; with openid, Pier adds neither profile nor groups",
		},
		{
			Name: "name-claim", Field: &o.NameClaim,
			Help: "claim with the user's name in Pier; users must not be able to change it (default preferred_username)",
		},
		{
			Name: "accept-id-tokens", Field: &o.IDTokens,
			Help: "accept ID tokens that other programs obtained; unsafe if the issuer also serves CI jobs",
		},
		{Name: "groups-claim", Field: &o.GroupsClaim, Help: "claim with the user's groups (default groups)"},
	}, providerSettings(&o.CA, &o.Map, &o.All, &o.Prefix)...)
}

// providerSettings describes the fields that both kinds of provider have.
func providerSettings(ca *string, groups *map[string]string, allGroups *bool, prefix *string) []Setting {
	return []Setting{
		{
			Name: "ca", Field: ca, Syntax: CAFile,
			Help: "file with the provider's CA certificate (PEM), instead of the system's CAs",
		},
		{
			Name: "map", Field: groups, Syntax: GroupMap,
			Help: "THEIRS=GROUP: use the provider's group THEIRS as GROUP in Pier; repeatable",
		},
		{
			Name: "all-groups", Field: allGroups,
			Help: "map all of the provider's groups to groups of the same name in Pier",
		},
		{Name: "group-prefix", Field: prefix, Help: "with --all-groups, prefix for the group names in Pier"},
	}
}

func (r ProviderRequest) target() string {
	return summarize(r.Provider.Name+" "+r.Provider.Kind(), r.Settings()...)
}

// ProviderEffect says whose logins a provider's new settings would revoke.
type ProviderEffect struct {
	// Reason says why logins would be revoked. It is empty if they all stay valid.
	Reason string `json:"reason,omitempty"`
	// Everyone is true if no login stays valid.
	Everyone bool `json:"everyone,omitempty"`
	// Users lists the users who would lose their sessions and personal tokens.
	Users []string `json:"users,omitempty"`
	// RevokesTokens is true if any of those users has a personal token.
	RevokesTokens bool `json:"revokes_tokens,omitempty"`
}

// AffectsUsers reports whether anyone would be logged out.
func (e ProviderEffect) AffectsUsers() bool { return len(e.Users) > 0 || e.RevokesTokens }

// Describe states the effect in one sentence, if it affects users.
func (e ProviderEffect) Describe() string {
	count := "all"
	if !e.Everyone {
		count = strconv.Itoa(len(e.Users))
	}
	return count + " of the provider's users would lose their sessions and personal tokens, because " + e.Reason
}

// ProviderCheck says whether a directory works with settings that haven't been stored yet.
type ProviderCheck struct {
	// Failure says why no server lets Pier search for users. It is omitted if the settings work.
	Failure string `json:"failure,omitempty"`
	// StoredWork is true if the new settings fail, and would replace settings that work.
	StoredWork bool `json:"stored_work,omitempty"`
}

// Describe states the failure in one sentence, if there is one.
func (c ProviderCheck) Describe() string {
	if c.StoredWork {
		return "the stored settings work, but nobody can log in with the new ones: " + c.Failure
	}
	return "nobody can log in with these settings: " + c.Failure
}

// TrySettings calls CheckProvider if the provider is an LDAP directory. For any other provider, it returns no failure.
func (c *Client) TrySettings(ctx context.Context, request ProviderRequest) (ProviderCheck, error) {
	if request.Provider.LDAP == nil {
		return ProviderCheck{}, nil
	}
	return CheckProvider.Do(ctx, c, request)
}

// ProviderTest describes a test login through an identity provider.
type ProviderTest struct {
	// Name is the name of the provider.
	Name string `json:"name"`
	// User is the user name to log in with.
	User string `json:"user" api:"optional"`
	// Password is the user's password at the provider.
	Password string `json:"password,omitempty"`
	// LookupOnly looks the user up without checking a password. It can't be combined with `password`.
	LookupOnly bool `json:"lookup_only,omitempty"`
}

func (r ProviderTest) target() string { return r.Name + " user=" + r.User }

// ProviderReport is the result of a test login through an identity provider.
type ProviderReport struct {
	// OK is true if the test succeeded.
	OK bool `json:"ok"`
	// Steps describes each step of the test in human-readable form.
	Steps []string `json:"steps"`
	// Name is the name that the user would have in Pier.
	Name string `json:"name,omitempty"`
	// Groups lists the Pier groups that the provider would give the user.
	Groups []string `json:"groups,omitempty"`
}

var (
	// ListProviders returns the identity providers, without their secrets.
	ListProviders = Call[None, []Provider]{Path: "/access/providers", Read: true}

	// AddProvider adds or replaces an identity provider.
	AddProvider = Call[ProviderRequest, None]{Path: "/access/provider/add", Target: ProviderRequest.target}

	// PlanProvider reports whose logins would be revoked if a provider got these settings. It changes nothing.
	PlanProvider = Call[Provider, ProviderEffect]{
		Path:      "/access/provider/plan",
		Stability: Internal,
		Target:    func(p Provider) string { return p.Name },
		Audit:     AuditLocally,
	}

	// CheckProvider binds and searches with an LDAP provider's new settings, from the node that receives the call. It
	// changes nothing. `/access/provider/add` doesn't try the settings, so make this call first.
	CheckProvider = Call[ProviderRequest, ProviderCheck]{
		Path: "/access/provider/check", Stability: Internal, Target: ProviderRequest.target, Audit: AuditLocally,
	}

	// RemoveProvider removes an identity provider, and revokes the sessions that it authenticated.
	RemoveProvider = Call[NameRequest, None]{
		Path: "/access/provider/remove", Revokes: true, Target: NameRequest.target,
	}

	// TestProvider attempts a login through an identity provider. The test runs on the node that receives the call.
	TestProvider = Call[ProviderTest, ProviderReport]{
		Path: "/access/provider/test", Target: ProviderTest.target, Audit: AuditLocally,
	}
)
