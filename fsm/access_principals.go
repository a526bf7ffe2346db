package fsm

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"strings"
	"time"

	bolt "go.etcd.io/bbolt"
)

// Principal is the account of a user or a robot.
type Principal struct {
	Name     string
	Robot    bool
	Password []byte // bcrypt hash of a user's password
	Secrets  []RobotSecret
	Groups   []string
	Disabled bool
	Expires  int64 // in Unix milliseconds; 0 if the account never expires

	// Generation is the log index of the account's last update. Bearer tokens from before that update are invalid.
	Generation uint64
	// Former is an earlier value of Generation whose bearer tokens are still accepted, or 0 if there is none.
	Former uint64

	// Provider is the external identity provider that authenticates the user. It is empty for local users.
	Provider string
	// ExternalID identifies the user permanently at the identity provider. It is empty until the user's first login.
	ExternalID string
	// Tokens holds the user's personal tokens. PutPrincipal ignores this field; use PutToken and DeleteToken instead.
	Tokens []PersonalToken

	// Locked means that an administrator has disabled a namespace's robot, so that its owners can't enable or remove it.
	Locked bool `level:"4"`
	// Login is a second name with which a robot can log in, or "". It differs from all other logins and account names.
	Login string `level:"4"`
}

// RobotSecret holds the hash of one of the secrets with which a robot authenticates.
type RobotSecret struct {
	ID      string
	Hash    []byte
	Expires int64 // in Unix milliseconds; 0 if the secret never expires

	// Imported means that an administrator has supplied the secret, so it may not be random.
	Imported bool `level:"4"`
}

// A grant can name one of these subjects instead of a single user or robot.
const (
	SubjectAnonymous     = "anonymous"     // all callers, even without credentials
	SubjectAuthenticated = "authenticated" // all callers who have logged in
	SubjectGroup         = "group:"        // the members of the group whose name follows this prefix
)

// Grant gives a subject a permission (Right) on the repositories that match a pattern.
type Grant struct {
	Subject string
	Right   string
	Pattern string
}

// Access is a consistent snapshot of the access rules: users, robots, grants, identity providers and trust rules.
type Access struct {
	Version    uint64 // log index of the last change to the access rules
	Mode       string // AccessOn, AccessOpen or AccessNew; empty until this node has received the state
	Principals []Principal
	Grants     []Grant
	Providers  []Document
	Trusts     []Document
	Projects   []Document
	Removed    []Document

	// LoginGroups maps the names of users to what RecordLoginGroups has stored for them.
	LoginGroups map[string]string
	// RobotNamespaces maps the name of each robot that belongs to a namespace to that namespace.
	RobotNamespaces map[string]string
	// OwnerLimits is the body that SetOwnerLimits has stored, if any.
	OwnerLimits []byte
	// delegated holds the keys of the grants that owners made.
	delegated map[string]bool
	// logouts and standings map the names of accounts to their KindLogouts and KindStanding documents.
	logouts, standings map[string]string
}

// HasRules reports whether any user, robot, grant, identity provider or trust rule exists.
func (a Access) HasRules() bool {
	return len(a.Principals)+len(a.Grants)+len(a.Providers)+len(a.Trusts) > 0
}

// RequiresAuthentication reports whether the registry requires authentication. The result is true unless an
// administrator has turned access control off, or the registry is new and has no access rules yet. If startsClosed is
// true, even a new registry requires authentication. A node that hasn't received the state yet always requires
// authentication.
func (a Access) RequiresAuthentication(startsClosed bool) bool {
	switch a.Mode {
	case AccessOpen:
		return false
	case AccessNew:
		return startsClosed || a.HasRules()
	default:
		return true
	}
}

const (
	// SettingAccess is the cluster setting that says whether clients must authenticate. If the setting has no value,
	// authentication is required, which protects a new node whose state is still empty.
	SettingAccess = "access"

	// AccessOn means that access control is enforced.
	AccessOn = "on"
	// AccessOpen means that an administrator has turned access control off.
	AccessOpen = "open"
	// AccessNew means that no user has been added yet. Each node's configuration decides whether it requires
	// authentication.
	AccessNew = "new"
)

// keyAccess is the key in tableMeta that holds the version of the access rules: the log index of their last change.
var keyAccess = []byte("access")

// bumpAccessVersion must be called after every change to the access rules. It also revokes the invites whose creators
// are no longer allowed to invite nodes.
func (c *change) bumpAccessVersion() {
	c.put(tableMeta, keyAccess, number(c.index))
	c.deleteInvites(func(invite Invite) bool { return !c.mayInvite(invite.By) })
}

// isCollective reports whether the subject of a grant is a set of callers rather than a single user or robot.
func isCollective(subject string) bool {
	return subject == SubjectAnonymous || subject == SubjectAuthenticated || strings.HasPrefix(subject, SubjectGroup)
}

// Guarded wraps a command that a node has authorized, and returns that command's result. If the access rules have
// changed since the node checked them, the command is refused with ErrAccessChanged. A node that lags behind therefore
// can't act on a permission that has been revoked.
type Guarded struct {
	Access  uint64 // the version of the access rules that authorized the command
	By      string // the user who sent the command; empty for anonymous callers
	Command Command
}

// AnyAccess is a value for Guarded.Access that skips the version check. It is meant for requests through the control
// socket, which need no permissions, and for changes that the cluster makes by itself.
const AnyAccess = math.MaxUint64

func (g Guarded) apply(c *change) (Result, error) {
	if g.Access != AnyAccess && readNumber(c.tx, keyAccess) != g.Access {
		return nil, ErrAccessChanged
	}

	c.by = g.By
	return g.Command.apply(c)
}

// checkPrincipal rejects invalid and reserved account names. For example, the grants of a user named "anonymous" would
// be indistinguishable from those of all anonymous callers.
func checkPrincipal(name string) error {
	if isCollective(name) {
		return fmt.Errorf("%w: %.80q", ErrIDInvalid, name)
	}

	return checkID(name)
}

// PutPrincipal creates or replaces a user or robot, and returns a PrincipalResult. Creating the first user of a new
// registry makes that user an administrator and turns on access control.
//
// The command is refused with ErrPrincipalExists, ErrPrincipalUnknown or ErrPrincipalChanged if Expected doesn't match
// the stored account's Generation. It is also refused with ErrPrincipalUnknown if one of the grants is for a different
// subject, and with ErrPrincipalExists if the name or the login is already in use as either.
type PutPrincipal struct {
	Principal Principal
	// Expected is the generation of the account to replace, or 0 to create a new account.
	Expected uint64
	// Grants are added to the grants that the account already has.
	Grants []Grant
}

// PrincipalResult is the result of PutPrincipal. It holds the stored account's new version; see Principal.Generation.
type PrincipalResult struct {
	Generation uint64
	First      bool // whether the account is the registry's first user, and has become its administrator
}

func (cmd PutPrincipal) apply(c *change) (Result, error) {
	account := cmd.Principal
	if err := checkPrincipal(account.Name); err != nil {
		return nil, err
	}

	var old Principal
	c.getRecord(tablePrincipals, []byte(account.Name), &old)
	err := checkGeneration(old.Generation, cmd.Expected, ErrPrincipalUnknown, ErrPrincipalExists, ErrPrincipalChanged)
	if err != nil {
		return nil, err
	}

	for _, grant := range cmd.Grants {
		if err := checkGrant(grant); err != nil {
			return nil, err
		}
		if grant.Subject != account.Name {
			return nil, ErrPrincipalUnknown
		}
	}

	if err := c.claimNames(account, old.Login); err != nil {
		return nil, err
	}

	account.Generation = c.index
	account.Tokens = keptTokens(old, account)
	c.putRecord(tablePrincipals, []byte(account.Name), &account)

	// Logging in through an identity provider creates a user too, but that must not make the user an administrator.
	result := PrincipalResult{Generation: account.Generation}
	isNewUser := !account.Robot && old.Generation == 0
	if isNewUser && account.ExternalID == "" {
		result.First = c.startAccess(account.Name)
	}

	for _, grant := range cmd.Grants {
		c.putGrant(grant)
	}
	c.bumpAccessVersion()

	return result, nil
}

// claimNames reserves an account's login in place of its former one. It returns ErrPrincipalExists if a name would then
// be ambiguous.
func (c *change) claimNames(account Principal, formerLogin string) error {
	isLogin := func(name string) bool { return c.has(tableDocuments, key(KindRobotLogin, name)) }

	switch login := account.Login; {
	case isLogin(account.Name):
		return ErrPrincipalExists
	case login == formerLogin:
		return nil
	case login == account.Name, isLogin(login), c.has(tablePrincipals, []byte(login)):
		return ErrPrincipalExists
	case login != "":
		c.putMarker(KindRobotLogin, login, nil)
	}

	c.del(tableDocuments, key(KindRobotLogin, formerLogin))
	return nil
}

// DeletePrincipal removes a user or robot with all its grants, and records the time of the removal for
// Access.RemovedAt. The command is refused with ErrPrincipalUnknown if the account doesn't exist.
type DeletePrincipal struct {
	Name string
}

func (cmd DeletePrincipal) apply(c *change) (Result, error) {
	var account Principal
	if !c.getRecord(tablePrincipals, []byte(cmd.Name), &account) {
		return nil, ErrPrincipalUnknown
	}

	c.del(tablePrincipals, []byte(cmd.Name))
	c.del(tableDocuments, key(KindRobotLogin, account.Login))
	c.del(tableDocuments, key(KindRobotUse, cmd.Name))
	c.del(tableDocuments, key(KindLoginGroups, cmd.Name)) // No such document exists before level 3.
	c.del(tableDocuments, key(KindLogouts, cmd.Name))     // These don't exist before level 6.
	c.forgetRenewal(cmd.Name)
	c.recordRemoval(cmd.Name)

	for _, rest := range keysBelow[string](c.tx, tableGrants, prefix(cmd.Name), math.MaxInt) {
		c.del(tableGrants, key(cmd.Name, rest))
		c.forgetDelegation(key(cmd.Name, rest))
	}
	c.bumpAccessVersion()

	return Done{}, nil
}

func grantKey(g Grant) []byte { return key(g.Subject, g.Right, g.Pattern) }

func (c *change) putGrant(g Grant) {
	c.putRecord(tableGrants, grantKey(g), &g)
	c.forgetDelegation(grantKey(g))
}

func checkGrant(g Grant) error {
	for _, part := range []string{g.Subject, g.Right, g.Pattern} {
		if err := checkID(part); err != nil {
			return err
		}
	}

	return nil
}

// PutGrant adds a grant. Adding a grant that already exists isn't an error. The command is refused with
// ErrPrincipalUnknown if the subject is a user or robot that doesn't exist.
type PutGrant struct {
	Grant Grant
}

func (cmd PutGrant) apply(c *change) (Result, error) {
	if err := checkGrant(cmd.Grant); err != nil {
		return nil, err
	}

	// A grant for an unknown name would be inherited by whoever gets that name later.
	subject := cmd.Grant.Subject
	if !isCollective(subject) && !c.has(tablePrincipals, []byte(subject)) {
		return nil, ErrPrincipalUnknown
	}

	c.putGrant(cmd.Grant)
	c.bumpAccessVersion()

	return Done{}, nil
}

// DeleteGrant removes a grant. The command is refused with ErrGrantUnknown if there is no such grant.
type DeleteGrant struct {
	Grant Grant
}

func (cmd DeleteGrant) apply(c *change) (Result, error) {
	k := grantKey(cmd.Grant)
	if !c.has(tableGrants, k) {
		return nil, ErrGrantUnknown
	}

	c.del(tableGrants, k)
	c.forgetDelegation(k)
	c.bumpAccessVersion()

	return Done{}, nil
}

// AccessVersion returns the version of the access rules without reading the state file. The version changes before
// queries can see the new rules, so a cached Access that has this version is guaranteed to be current.
func (s *State) AccessVersion() uint64 { return s.applier.accessVersion.Load() }

// Access returns all users, robots, grants, identity providers and trust rules. It fails only if the state can't be
// read.
func (s *State) Access() (Access, error) {
	return s.query(func(tx *bolt.Tx) (Access, error) {
		access := Access{
			Version: readNumber(tx, keyAccess),
			Mode:    string(tx.Bucket(tableSettings).Get([]byte(SettingAccess))),
		}

		var errs [11]error
		access.Principals, errs[0] = recordsOf[Principal](tx, tablePrincipals, nil)
		access.Grants, errs[1] = recordsOf[Grant](tx, tableGrants, nil)
		access.Providers, errs[2] = recordsOf[Document](tx, tableDocuments, prefix(KindProvider))
		access.Trusts, errs[3] = recordsOf[Document](tx, tableDocuments, prefix(KindTrust))
		access.Projects, errs[4] = recordsOf[Document](tx, tableDocuments, prefix(KindProject))
		access.Removed, errs[5] = recordsOf[Document](tx, tableDocuments, prefix(KindRemoved))
		access.LoginGroups, errs[6] = bodiesOf(tx, KindLoginGroups)
		access.RobotNamespaces, errs[7] = bodiesOf(tx, KindRobotNamespace)
		access.logouts, errs[8] = bodiesOf(tx, KindLogouts)
		access.standings, errs[9] = bodiesOf(tx, KindStanding)
		errs[10] = access.readNamespaces(tx)

		return access, errors.Join(errs[:]...)
	})
}

// RemovedAt maps the name of each removed user or robot to the time of its most recent removal.
func (a Access) RemovedAt() map[string]time.Time {
	times := make(map[string]time.Time, len(a.Removed))
	for _, tombstone := range a.Removed {
		if len(tombstone.Body) == 8 {
			times[tombstone.Name] = time.UnixMilli(int64(binary.BigEndian.Uint64(tombstone.Body)))
		}
	}

	return times
}

// startAccess makes the first user of a new registry its administrator, and turns on access control. If the access mode
// is no longer AccessNew, startAccess does nothing and returns false.
func (c *change) startAccess(user string) bool {
	if string(c.get(tableSettings, []byte(SettingAccess))) != AccessNew {
		return false
	}

	c.putGrant(firstGrant(user))
	c.put(tableSettings, []byte(SettingAccess), []byte(AccessOn))
	return true
}

// firstGrant returns the grant that the first user gets: the admin permission on all repositories.
func firstGrant(subject string) Grant {
	return Grant{Subject: subject, Right: "admin", Pattern: "**"}
}
