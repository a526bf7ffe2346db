package client

// NameRequest names a provider, a trust rule, an invite or a personal token.
type NameRequest struct {
	Name string `json:"name"`
}

func (r NameRequest) target() string { return r.Name }

// Provider authenticates users that have no password in the cluster. Either LDAP or OIDC is set.
type Provider struct {
	Name string `json:"name"`
	LDAP *LDAP  `json:"ldap,omitempty"`
	OIDC *OIDC  `json:"oidc,omitempty"`
}

// LDAP is a directory server that checks passwords.
type LDAP struct {
	// URLs are tried in turn. ldaps://HOST uses TLS. ldap://HOST uses StartTLS, or no encryption if Insecure is set.
	URLs     []string `json:"urls"`
	Insecure bool     `json:"insecure,omitempty"`
	CA       string   `json:"ca,omitempty"` // PEM to trust in place of the system's CAs
	// BindDN and BindPassword are the account for searches; empty means anonymous. Answers omit the password.
	BindDN       string `json:"bind_dn,omitempty"`
	BindPassword string `json:"bind_password,omitempty"`
	// Base is the base DN of the users. Filter finds one user and must contain {user}; the default is (uid={user}).
	Base   string `json:"base"`
	Filter string `json:"filter,omitempty"`
	// NameAttribute has the name of the user in Pier; uid if empty.
	NameAttribute string     `json:"name_attribute,omitempty"`
	Groups        LDAPGroups `json:"groups"`
}

// LDAPGroups says how to find the groups of a user, and their names in Pier. Groups that are not mapped are ignored.
type LDAPGroups struct {
	// Attribute lists the groups' DNs in the user's entry; memberOf if empty. It is ignored if Filter is set.
	Attribute string `json:"attribute,omitempty"`
	// Base is the base DN of the groups; others are ignored. Filter contains {dn} or {user}, as in (member={dn}).
	Base   string `json:"base,omitempty"`
	Filter string `json:"filter,omitempty"`
	// Map maps a group's DN to its name in Pier.
	Map map[string]string `json:"map,omitempty"`
	// All also uses the groups below Base that aren't in Map. With Prefix "x-", cn=Dev,ou=groups becomes x-dev.
	All    bool   `json:"all,omitempty"`
	Prefix string `json:"prefix,omitempty"`
}

// OIDC is an OpenID provider.
type OIDC struct {
	Issuer       string `json:"issuer"`
	Insecure     bool   `json:"insecure_http,omitempty"`
	CA           string `json:"ca,omitempty"` // PEM to trust in place of the system's CAs
	ClientID     string `json:"client_id"`
	ClientSecret string `json:"client_secret,omitempty"` // answers omit it
	// IDTokens accepts ID tokens that other programs obtained, not only those of a login through Pier. If the issuer
	// also makes tokens for CI jobs with an audience of their choice, such a job could then log in as a user.
	IDTokens bool `json:"id_tokens,omitempty"`
	// Scopes are requested in addition to openid.
	Scopes []string `json:"scopes,omitempty"`
	// NameClaim has the name of the user in Pier; preferred_username if empty. GroupsClaim has the groups; groups if
	// empty.
	NameClaim   string `json:"name_claim,omitempty"`
	GroupsClaim string `json:"groups_claim,omitempty"`
	// Map gives the provider's groups their names in Pier. With All, any other group is named Prefix + its name.
	Map    map[string]string `json:"map,omitempty"`
	All    bool              `json:"all,omitempty"`
	Prefix string            `json:"prefix,omitempty"`
}

// Kind returns ldap or oidc, or "" if both or neither are set.
func (p Provider) Kind() string {
	switch {
	case p.LDAP != nil && p.OIDC == nil:
		return "ldap"
	case p.OIDC != nil && p.LDAP == nil:
		return "oidc"
	}
	return ""
}

// Shown returns the provider without its secrets.
func (p Provider) Shown() Provider {
	if p.LDAP != nil {
		l := *p.LDAP
		l.BindPassword, p.LDAP = "", &l
	}
	if p.OIDC != nil {
		o := *p.OIDC
		o.ClientSecret, p.OIDC = "", &o
	}
	return p
}

// ProviderRequest adds a provider. With Replace it may replace one, which ends the logins that the old one
// authenticated.
type ProviderRequest struct {
	Provider Provider `json:"provider"`
	Replace  bool     `json:"replace,omitempty"`
}

func (r ProviderRequest) target() string { return r.Provider.Name + " " + r.Provider.Kind() }

// ProviderTest tries a login. With LookupOnly it checks no password.
type ProviderTest struct {
	Name       string `json:"name"`
	User       string `json:"user"`
	Password   string `json:"password,omitempty"`
	LookupOnly bool   `json:"lookup_only,omitempty"`
}

func (r ProviderTest) target() string { return r.Name + " user=" + r.User }

// ProviderReport has the steps of a login at the provider, and the name and groups that the user has in Pier.
type ProviderReport struct {
	OK     bool     `json:"ok"`
	Steps  []string `json:"steps"`
	Name   string   `json:"name,omitempty"`
	Groups []string `json:"groups,omitempty"`
}

var (
	// ListProviders returns the providers without their secrets.
	ListProviders = Call[None, []Provider]{Path: "/access/providers", Read: true}
	// AddProvider adds or replaces a provider.
	AddProvider = Call[ProviderRequest, None]{Path: "/access/provider/add", Target: ProviderRequest.target}
	// RemoveProvider removes a provider and ends the logins that it authenticated.
	RemoveProvider = Call[NameRequest, None]{Path: "/access/provider/remove", Target: NameRequest.target}
	// TestProvider tries a login at a provider, from the called node.
	TestProvider = Call[ProviderTest, ProviderReport]{Path: "/access/provider/test", Target: ProviderTest.target}
)
