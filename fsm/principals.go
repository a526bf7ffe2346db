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

// Principal is a user or a robot.
type Principal struct {
	Name     string
	Robot    bool
	Password []byte // a user's bcrypt hash
	Secrets  []RobotSecret
	Groups   []string
	Disabled bool
	Expires  int64 // ms since 1970; 0: never
	// Generation is the log index of the last change. Tokens from before it are invalid.
	Generation uint64
	Former     uint64 // tokens of this older generation are valid too; 0: none
	Provider   string // the external provider that checks the user's password; empty for local users
	// ExternalID stands for the user's permanent ID at the provider. It is empty until the first login.
	ExternalID string
	Tokens     []PersonalToken // PutPrincipal ignores them
}

// RobotSecret is one of a robot's secrets, by its hash.
type RobotSecret struct {
	ID      string
	Hash    []byte
	Expires int64 // ms since 1970; 0: never
}

// Subjects of grants that aren't principals: all callers, all that are logged in, and the prefix of groups.
const (
	SubjectAnonymous     = "anonymous"
	SubjectAuthenticated = "authenticated"
	SubjectGroup         = "group:"
)

// Grant gives a subject a right on the repositories of a pattern.
type Grant struct {
	Subject string
	Right   string
	Pattern string
}

// Access holds the users, robots and grants at one version.
type Access struct {
	Version    uint64
	Mode       string // AccessOn, AccessOpen or AccessNew; empty while this node has no state
	Principals []Principal
	Grants     []Grant
	Providers  []Document
	Trusts     []Document
	Projects   []Document
	Removed    []Document
}

// HasRules reports whether there is a user, a robot, a grant, a provider or a trust rule.
func (a Access) HasRules() bool {
	return len(a.Principals)+len(a.Grants)+len(a.Providers)+len(a.Trusts) > 0
}

// IsClosed reports whether clients must log in. The registry is open if access control was turned off. A new registry
// is open on the nodes that don't start closed, until it has a rule. A node without any state is closed.
func (a Access) IsClosed(startsClosed bool) bool {
	return a.Mode != AccessOpen && (a.Mode != AccessNew || startsClosed || a.HasRules())
}

// The values of SettingAccess. Without a value clients must log in. That protects a new node, since its state is
// still empty.
const (
	SettingAccess = "access"
	AccessOn      = "on"   // callers log in
	AccessOpen    = "open" // an administrator opened the registry
	AccessNew     = "new"  // no user was added yet; each node's settings say whether it is open
)

// keyAccess is the key for the log index of the last change of Access.
var keyAccess = []byte("access")

// bumpAccessVersion follows each change of Access. It ends the invites of makers that may no longer invite.
func (c *change) bumpAccessVersion() {
	c.put(bucketMeta, keyAccess, number(c.index))
	c.deleteInvites(func(i Invite) bool { return !c.mayInvite(i.By) })
}

// isCollective reports whether a subject stands for several callers.
func isCollective(subject string) bool {
	return subject == SubjectAnonymous || subject == SubjectAuthenticated || strings.HasPrefix(subject, SubjectGroup)
}

// Guarded is a command that a node authorized with one version of the permissions, given in Access. If the permissions
// have changed since, the command is refused with ErrAccessChanged, so a node with outdated permissions can't use them.
// Answer: the command's.
type Guarded struct {
	Access  uint64
	By      string // the user that asked for it; empty for anonymous callers
	Command Command
}

// AnyAccess as Guarded.Access skips the check of the version. It is for requests through the control socket, which need
// no permissions, and for the cluster's own changes.
const AnyAccess = math.MaxUint64

func (g Guarded) apply(c *change) (Answer, error) {
	if g.Access != AnyAccess && readNumber(c.tx, keyAccess) != g.Access {
		return nil, ErrAccessChanged
	}
	c.by = g.By
	return g.Command.apply(c)
}

// checkPrincipal refuses invalid names, and reserved ones such as anonymous: a user with that name would get the grants
// of all anonymous callers.
func checkPrincipal(name string) error {
	if isCollective(name) {
		return fmt.Errorf("%w: %.80q", ErrIDInvalid, name)
	}
	return checkID(name)
}

var principalCommands = numbered{22: PutPrincipal{}, 23: DeletePrincipal{}, 24: PutGrant{}, 25: DeleteGrant{}}

// PutPrincipal adds a user or robot (Expected 0), or replaces the one with the generation Expected. It also adds
// Grants. The first user becomes administrator and turns access control on. It is refused with ErrPrincipalExists,
// ErrPrincipalUnknown or ErrPrincipalChanged if Expected doesn't match, and with ErrPrincipalUnknown if a grant has
// another subject. Answer: PrincipalAnswer.
type PutPrincipal struct {
	Principal Principal
	Expected  uint64
	Grants    []Grant
}

// PrincipalAnswer has the new generation, and whether this is the cluster's first user.
type PrincipalAnswer struct {
	Generation uint64
	First      bool
}

func (p PutPrincipal) apply(c *change) (Answer, error) {
	if err := checkPrincipal(p.Principal.Name); err != nil {
		return nil, err
	}
	var known Principal
	c.getRecord(bucketPrincipals, []byte(p.Principal.Name), &known)
	err := checkGeneration(known.Generation, p.Expected, ErrPrincipalUnknown, ErrPrincipalExists, ErrPrincipalChanged)
	if err != nil {
		return nil, err
	}
	for _, g := range p.Grants {
		if err := checkGrant(g); err != nil {
			return nil, err
		}
		if g.Subject != p.Principal.Name {
			return nil, ErrPrincipalUnknown
		}
	}
	next := p.Principal
	next.Generation, next.Tokens = c.index, keptTokens(known, next)
	c.putRecord(bucketPrincipals, []byte(next.Name), &next)
	// A login at a provider adds its user too, and must not make that user the administrator.
	first := !next.Robot && next.ExternalID == "" && known.Generation == 0 && c.startAccess(next.Name)
	for _, g := range p.Grants {
		c.putGrant(g)
	}
	c.bumpAccessVersion()
	return PrincipalAnswer{Generation: next.Generation, First: first}, nil
}

// DeletePrincipal removes a user or robot and its grants, and notes the time in a document of KindRemoved. It is
// refused with ErrPrincipalUnknown if there is none with this name.
type DeletePrincipal struct {
	Name string
}

func (d DeletePrincipal) apply(c *change) (Answer, error) {
	if !c.has(bucketPrincipals, []byte(d.Name)) {
		return nil, ErrPrincipalUnknown
	}
	c.del(bucketPrincipals, []byte(d.Name))
	note := Document{Kind: KindRemoved, Name: d.Name, Body: number(c.now), Generation: c.index}
	c.putRecord(bucketDocuments, key(note.Kind, note.Name), &note)
	p := prefix(d.Name)
	for _, rest := range keysBelow[string](c.tx, bucketGrants, p, math.MaxInt) {
		c.del(bucketGrants, append(p[:len(p):len(p)], rest...))
	}
	c.bumpAccessVersion()
	return Done{}, nil
}

func grantKey(g Grant) []byte { return key(g.Subject, g.Right, g.Pattern) }

func (c *change) putGrant(g Grant) { c.putRecord(bucketGrants, grantKey(g), &g) }

func checkGrant(g Grant) error {
	for _, part := range []string{g.Subject, g.Right, g.Pattern} {
		if err := checkID(part); err != nil {
			return err
		}
	}
	return nil
}

// PutGrant adds a grant. It succeeds if the grant exists. It is refused with ErrPrincipalUnknown if the subject is a
// user or robot that doesn't exist.
type PutGrant struct {
	Grant Grant
}

func (p PutGrant) apply(c *change) (Answer, error) {
	if err := checkGrant(p.Grant); err != nil {
		return nil, err
	}
	// A later principal of the same name must not inherit the grant.
	if s := p.Grant.Subject; !isCollective(s) && !c.has(bucketPrincipals, []byte(s)) {
		return nil, ErrPrincipalUnknown
	}
	c.putGrant(p.Grant)
	c.bumpAccessVersion()
	return Done{}, nil
}

// DeleteGrant removes a grant. It is refused with ErrGrantUnknown if there is no such grant.
type DeleteGrant struct {
	Grant Grant
}

func (d DeleteGrant) apply(c *change) (Answer, error) {
	if !c.has(bucketGrants, grantKey(d.Grant)) {
		return nil, ErrGrantUnknown
	}
	c.del(bucketGrants, grantKey(d.Grant))
	c.bumpAccessVersion()
	return Done{}, nil
}

// AccessVersion returns the version of Access without reading the file. It changes before the new Access can be read,
// so a result of Access with this version is current.
func (s *State) AccessVersion() uint64 { return s.accessVersion.Load() }

// Access returns all principals, grants, providers and trust rules.
func (s *State) Access() (Access, error) {
	return query(s, func(tx *bolt.Tx) (Access, error) {
		out := Access{Version: readNumber(tx, keyAccess)}
		out.Mode = string(tx.Bucket(bucketSettings).Get([]byte(SettingAccess)))
		var faults [6]error
		out.Principals, faults[0] = recordsOf[Principal](tx, bucketPrincipals, nil)
		out.Grants, faults[1] = recordsOf[Grant](tx, bucketGrants, nil)
		out.Providers, faults[2] = recordsOf[Document](tx, bucketDocuments, prefix(KindProvider))
		out.Trusts, faults[3] = recordsOf[Document](tx, bucketDocuments, prefix(KindTrust))
		out.Projects, faults[4] = recordsOf[Document](tx, bucketDocuments, prefix(KindProject))
		out.Removed, faults[5] = recordsOf[Document](tx, bucketDocuments, prefix(KindRemoved))
		return out, errors.Join(faults[:]...)
	})
}

// RemovedAt returns when each name last belonged to a user or robot that was removed.
func (a Access) RemovedAt() map[string]time.Time {
	out := make(map[string]time.Time, len(a.Removed))
	for _, d := range a.Removed {
		if len(d.Body) == 8 {
			out[d.Name] = time.UnixMilli(int64(binary.BigEndian.Uint64(d.Body)))
		}
	}
	return out
}
