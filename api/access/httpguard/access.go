package httpguard

import (
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"pier/api/access/accounts"
	"pier/api/access/auth"
	"pier/api/access/sso"
	"pier/fsm"
	"pier/images"
	"pier/images/propose"
	"pier/internal/cache"
	"pier/internal/oci"
	"pier/internal/outcome"
	"pier/internal/pattern"
)

// Config configures a Control. Only Keys is required.
type Config struct {
	Network
	// Keys returns the cluster's current token keys. While it returns nil, no tokens are issued or accepted.
	Keys func() *auth.Keys
	// ClientCerts verifies client certificates. If it is nil, client certificates are ignored.
	ClientCerts *auth.ClientCertVerifier
	// Closed requires authentication even before the first user has been added.
	Closed bool
	// LocalOnly says that nothing but its loopback address protects a node that isn't Closed. Until the first user has
	// been added, such a node refuses the requests that a proxy has passed on.
	LocalOnly bool
	// FirstUserCommand is the command that refusals recommend for adding the first user. The default suits any node.
	FirstUserCommand string
	// TokenTTL is how long an access token is valid. The default is five minutes.
	TokenTTL time.Duration
	// Now returns the current time. The default is time.Now.
	Now func() time.Time
	// Hasher hashes new passwords, and decides how long a failed login takes.
	Hasher auth.Hasher
	// Dial connects to OpenID issuers and LDAP servers. If it is nil, a default net.Dialer is used.
	Dial sso.DialFunc
	// Namespaces returns the upstream registries that are currently mirrored. It may be nil if there are none.
	Namespaces func() Namespaces
	// Withholds reports whether the settings of an upstream keep a stored repository from being pulled. It may be nil.
	Withholds func(oci.Repo) bool
	// Outcomes receives the results of the logins through identity providers. It may be nil.
	Outcomes *outcome.Tracker
}

// Control authenticates and authorizes requests. It is safe for concurrent use.
type Control struct {
	// RobotUses tracks when robots authenticate.
	RobotUses *RobotUses
	// Renewals keeps asking OpenID providers about their users.
	Renewals *Renewals

	authenticator
	state *fsm.State
	log   *propose.GuardedLog

	current atomic.Pointer[Snapshot]
	// rebuilding ensures that only one goroutine builds a new snapshot after the permissions have changed.
	rebuilding sync.Mutex
	// compiled holds the trust rules of the last snapshot by name. It is protected by rebuilding.
	compiled map[string]sso.Rule
}

// Snapshot holds the permissions at one version of the state. Control builds it, and package accounts reads it too.
type Snapshot = accounts.Snapshot

// New returns a Control that reads the permissions from state, and proposes changes through log.
func New(cfg Config, state *fsm.State, log *propose.GuardedLog, logger *slog.Logger) *Control {
	if cfg.Now == nil {
		cfg.Now = time.Now
	}
	if cfg.FirstUserCommand == "" {
		cfg.FirstUserCommand = "pier user add admin"
	}

	providers := &sso.Providers{Dial: cfg.Dial, Outcomes: cfg.Outcomes}
	issuers := sso.NewIssuers(cfg.Now)
	issuers.Dial = cfg.Dial

	c := &Control{state: state, log: log}
	c.RobotUses = &RobotUses{state: state, log: log, now: cfg.Now, notes: map[robotVersion]useNote{}}
	c.Renewals = &Renewals{control: c, turn: make(chan struct{}, 1)}
	c.authenticator = authenticator{
		Config:    cfg,
		logger:    logger,
		logins:    auth.NewAuthenticator(cfg.Now, directories{providers, bindings{control: c}}, cfg.Hasher),
		providers: providers,
		issuers:   issuers,
		bindings:  bindings{control: c},
		rechecked: cache.New[uint64, time.Time](maxRecheckedSessions),
	}

	return c
}

// Snapshot returns the permissions according to this node's local state, so it works without a quorum. The result is
// cached until the permissions change. Snapshot fails only if the state can't be read.
func (c *Control) Snapshot() (*Snapshot, error) {
	cached := c.current.Load()
	if cached != nil && cached.Stored.Version == c.state.AccessVersion() {
		return cached, nil
	}

	c.rebuilding.Lock()
	defer c.rebuilding.Unlock()

	// Another goroutine may have rebuilt the snapshot while this one waited for the lock.
	cached = c.current.Load()
	if cached != nil && cached.Stored.Version == c.state.AccessVersion() {
		return cached, nil
	}

	stored, err := c.state.Access()
	if err != nil {
		return nil, fmt.Errorf("read the permissions: %w", err)
	}

	// AccessVersion advances shortly before Access returns the new data, so there may be nothing to rebuild yet.
	if cached != nil && cached.Stored.Version == stored.Version {
		return cached, nil
	}

	snap := c.buildSnapshot(stored)
	c.providers.Set(snap.Providers)
	c.current.Store(snap)
	return snap, nil
}

func (c *Control) buildSnapshot(stored fsm.Access) *Snapshot {
	providers := decodeAll(c.logger, stored.Providers, sso.Decode)
	rules := c.decodeRules(stored.Trusts)
	for _, project := range stored.Projects {
		i := slices.IndexFunc(rules, func(rule sso.Rule) bool { return rule.Name == project.Name })
		if i >= 0 {
			rules[i].Project = string(project.Body)
		}
	}

	closed := c.IsClosed(stored)
	noUser := stored.Mode == fsm.AccessNew && closed

	limits, err := images.DecodeOwnerLimits(stored.OwnerLimits)
	if err != nil {
		c.logger.Error("this node applies the default limits for owners", "err", err)
	}

	snap := &Snapshot{
		Stored:      stored,
		OwnerLimits: limits,
		Providers:   providers,
		Rules:       rules,
		NoUser:      noUser,
		Empty:       noUser && !stored.HasRules(),
		Removed:     stored.RemovedAt(),
	}
	for i := range snap.Rules {
		snap.ConfineRule(&snap.Rules[i])
	}

	snap.Permissions = newPermissions(snap, closed)
	return snap
}

// decodeRules decodes the trust rules. It compiles only those that have changed, because all requests wait meanwhile.
func (c *Control) decodeRules(documents []fsm.Document) []sso.Rule {
	rules := decodeAll(c.logger, documents, func(name string, body []byte, generation uint64) (sso.Rule, error) {
		if rule, ok := c.compiled[name]; ok && rule.Generation == generation {
			return rule, nil
		}
		return sso.DecodeRule(name, body, generation)
	})

	c.compiled = make(map[string]sso.Rule, len(rules))
	for _, rule := range rules {
		c.compiled[rule.Name] = rule
	}
	return rules
}

// decodeAll decodes stored providers or trust rules. It logs and skips any that this version of Pier can't read.
func decodeAll[T any](
	logger *slog.Logger, documents []fsm.Document, decode func(name string, body []byte, generation uint64) (T, error),
) []T {
	values := make([]T, 0, len(documents))
	for _, doc := range documents {
		value, err := decode(doc.Name, doc.Body, doc.Generation)
		if err != nil {
			logger.Error("this version can't read a provider or trust rule; this node refuses its logins",
				"kind", doc.Kind, "name", doc.Name, "err", err)
			continue
		}

		values = append(values, value)
	}

	return values
}

// newPermissions converts the stored access records to the form in which package auth makes its decisions.
func newPermissions(snap *Snapshot, closed bool) *auth.Permissions {
	stored := snap.Stored

	principals := make([]auth.Principal, 0, len(stored.Principals))
	for _, principal := range stored.Principals {
		converted := convertPrincipal(principal)
		converted.Namespace = pattern.Namespace(stored.RobotNamespaces[principal.Name])
		converted.Renewed = stored.Standing(principal.Name) == fsm.StandingRenewed
		converted.Suspended = stored.Standing(principal.Name) == fsm.StandingSuspended
		converted.Ended = auth.EndedSessions(stored.EndedSessions(principal.Name))
		if groups, isRecorded := stored.LoginGroups[principal.Name]; isRecorded {
			converted.LoginGroups = strings.Split(groups, " ")
		}
		principals = append(principals, converted)
	}

	grants := make([]auth.Grant, 0, len(stored.Grants))
	for _, grant := range stored.Grants {
		if snap.IsSuspended(grant) {
			continue
		}

		right, err := auth.ParseRight(grant.Right)
		if err != nil {
			continue // Ignore permissions that were introduced by a later version of Pier.
		}
		grants = append(grants, auth.Grant{
			Subject:   grant.Subject,
			Right:     right,
			Pattern:   grant.Pattern,
			Delegated: stored.IsDelegated(grant),
		})
	}

	known := make([]auth.Provider, 0, len(snap.Providers)+len(snap.Rules))
	for _, p := range snap.Providers {
		i := slices.IndexFunc(stored.Providers, func(doc fsm.Document) bool { return doc.Name == p.Name })
		known = append(known, auth.Provider{
			Name:        p.Name,
			Generation:  p.Generation,
			LoginsSince: stored.Providers[i].LoginsSince,
			Passwords:   p.LDAP != nil,
		})
	}
	for _, rule := range snap.Rules {
		if rule.Suspended == nil {
			known = append(known, auth.Rule(rule.Name, rule.Robot, rule.Generation))
		}
	}

	return auth.NewPermissions(closed, principals, grants, known...).WithDelegatedGroups(delegatedGroups(stored))
}

func convertPrincipal(stored fsm.Principal) auth.Principal {
	principal := auth.Principal{
		Name:       stored.Name,
		Login:      stored.Login,
		Kind:       auth.KindUser,
		Password:   stored.Password,
		Provider:   stored.Provider,
		Groups:     stored.Groups,
		Disabled:   stored.Disabled,
		Expires:    fsm.FromMillis(stored.Expires),
		Generation: stored.Generation,
		Former:     stored.Former,
		ExternalID: stored.ExternalID,
	}
	if stored.Robot {
		principal.Kind = auth.KindRobot
	}

	for _, s := range stored.Secrets {
		secret := auth.Secret{ID: s.ID, Hash: s.Hash, Expires: fsm.FromMillis(s.Expires)}
		principal.Secrets = append(principal.Secrets, secret)
	}

	for _, token := range stored.Tokens {
		principal.Tokens = append(principal.Tokens, auth.PersonalToken{
			ID:           token.ID,
			Hash:         token.Hash,
			Expires:      fsm.FromMillis(token.Expires),
			Name:         token.Name,
			ReadOnly:     token.ReadOnly,
			Groups:       token.Groups,
			ExternalName: token.ExternalName,
		})
	}

	return principal
}
