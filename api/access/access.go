package access

import (
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"pier/api/auth"
	"pier/api/identity"
	"pier/fsm"
	"pier/images"
)

// Config configures a Control. Only Keys must be set.
type Config struct {
	Network
	// Keys returns the cluster's current token keys. Without any, clients can't log in.
	Keys func() *auth.Keys
	// ClientCerts verifies client certificates; nil accepts none.
	ClientCerts *auth.ClientCertVerifier
	// Closed requires a login even before the first user exists.
	Closed bool
	// TokenTTL is how long an access token is valid; 0 means five minutes.
	TokenTTL time.Duration
	Now      func() time.Time // default time.Now
	// Dial connects to OpenID issuers and LDAP servers; nil uses the machine's network.
	Dial identity.DialFunc
	// Namespaces returns the registries that this one mirrors now; nil means none.
	Namespaces func() Namespaces
}

// Control authenticates and authorizes requests. It is safe for concurrent use.
type Control struct {
	authenticator
	state *fsm.State
	log   *images.GuardedLog

	current    atomic.Pointer[Snapshot]
	rebuilding sync.Mutex // held while the next snapshot is made
}

// Snapshot has the permissions of one version of the state.
type Snapshot struct {
	Permissions *auth.Permissions
	Providers   []identity.Provider
	Rules       []identity.Rule
	// NoUser says that clients must log in, but the registry never had a user.
	NoUser  bool
	empty   bool // NoUser is set, and there is no robot, grant, provider or trust rule either
	version uint64
	removed map[string]time.Time // when a user or robot with the name was last removed
}

// New returns a Control for a state and its log.
func New(cfg Config, state *fsm.State, log *images.GuardedLog, logger *slog.Logger) *Control {
	if cfg.Now == nil {
		cfg.Now = time.Now
	}
	providers, issuers := &identity.Providers{Dial: cfg.Dial}, identity.NewIssuers(cfg.Now)
	issuers.Dial = cfg.Dial
	c := &Control{state: state, log: log, authenticator: authenticator{
		Config: cfg, logger: logger,
		logins: auth.NewAuthenticator(cfg.Now, providers), providers: providers, issuers: issuers,
	}}
	c.bindings = bindings{c}
	return c
}

// Snapshot returns the permissions of this node's state. It needs no quorum.
func (c *Control) Snapshot() (*Snapshot, error) {
	if s := c.current.Load(); s != nil && s.version == c.state.AccessVersion() {
		return s, nil
	}
	c.rebuilding.Lock()
	defer c.rebuilding.Unlock()
	s := c.current.Load()
	if s != nil && s.version == c.state.AccessVersion() {
		return s, nil
	}
	a, err := c.state.Access()
	if err != nil {
		return nil, fmt.Errorf("read the permissions: %w", err)
	}
	if s != nil && s.version == a.Version { // AccessVersion changes shortly before Access
		return s, nil
	}
	s = &Snapshot{
		version:   a.Version,
		NoUser:    a.Mode == fsm.AccessNew && c.IsClosed(a),
		removed:   a.RemovedAt(),
		Providers: decodeAll(c.logger, a.Providers, identity.Decode),
		Rules:     decodeAll(c.logger, a.Trusts, identity.DecodeRule),
	}
	s.empty = s.NoUser && !a.HasRules()
	for _, d := range a.Projects {
		if i := slices.IndexFunc(s.Rules, func(r identity.Rule) bool { return r.Name == d.Name }); i >= 0 {
			s.Rules[i].Project = string(d.Body)
		}
	}
	c.providers.Set(s.Providers)
	s.Permissions = newPermissions(a, c.IsClosed(a), s.Providers, s.Rules)
	c.current.Store(s)
	return s, nil
}

// decodeAll decodes the providers or the trust rules of the state. It leaves out those that this version can't read.
func decodeAll[T any](
	logger *slog.Logger, documents []fsm.Document, decode func(name string, body []byte, generation uint64) (T, error),
) []T {
	out := make([]T, 0, len(documents))
	for _, d := range documents {
		v, err := decode(d.Name, d.Body, d.Generation)
		if err != nil {
			logger.Error("this version can't read a provider or trust rule; this node refuses its logins",
				"kind", d.Kind, "name", d.Name, "err", err)
			continue
		}
		out = append(out, v)
	}
	return out
}

func newPermissions(a fsm.Access, closed bool, providers []identity.Provider, rules []identity.Rule) *auth.Permissions {
	principals := make([]auth.Principal, 0, len(a.Principals))
	for _, p := range a.Principals {
		to := auth.Principal{
			Name: p.Name, Kind: auth.KindUser, Password: p.Password, Provider: p.Provider, Groups: p.Groups,
			Disabled: p.Disabled, Expires: fsm.FromMillis(p.Expires), Generation: p.Generation, Former: p.Former,
			ExternalID: p.ExternalID,
		}
		if p.Robot {
			to.Kind = auth.KindRobot
		}
		for _, s := range p.Secrets {
			to.Secrets = append(to.Secrets, auth.Secret{ID: s.ID, Hash: s.Hash, Expires: fsm.FromMillis(s.Expires)})
		}
		for _, t := range p.Tokens {
			secret := auth.Secret{ID: t.ID, Hash: t.Hash, Expires: fsm.FromMillis(t.Expires)}
			token := auth.PersonalToken{Secret: secret, Name: t.Name, ReadOnly: t.ReadOnly, Groups: t.Groups}
			token.ExternalName = t.ExternalName
			to.Tokens = append(to.Tokens, token)
		}
		principals = append(principals, to)
	}
	grants := make([]auth.Grant, 0, len(a.Grants))
	for _, g := range a.Grants {
		if right, err := auth.ParseRight(g.Right); err == nil { // ignore rights of later Pier versions
			grants = append(grants, auth.Grant{Subject: g.Subject, Right: right, Pattern: g.Pattern})
		}
	}
	known := make([]auth.Provider, 0, len(providers)+len(rules))
	for _, p := range providers {
		known = append(known, auth.Provider{Name: p.Name, Generation: p.Generation, Passwords: p.LDAP != nil})
	}
	for _, r := range rules {
		known = append(known, auth.Rule(r.Name, r.Robot, r.Generation))
	}
	return auth.NewPermissions(closed, principals, grants, known...)
}
