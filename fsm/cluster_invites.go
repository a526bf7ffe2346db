package fsm

import (
	"encoding/hex"
	"math"
	"slices"
	"strings"
	"time"

	bolt "go.etcd.io/bbolt"

	"pier/internal/model"
)

// Invite allows one new node to join the cluster. The state stores only the hash of the invite's secret key.
type Invite struct {
	Hash     []byte
	Created  uint64 // in Unix milliseconds
	Lifetime uint64 // in milliseconds
	By       model.Inviter
}

// Expires returns the end of the invite's lifetime.
func (i Invite) Expires() time.Time { return FromMillis(int64(i.Created + i.Lifetime)) }

// isExpired reports whether now is outside the invite's lifetime. An invite that seems to come from the future, because
// a clock was wrong, counts as expired.
func (i Invite) isExpired(now uint64) bool {
	return now < i.Created || now-i.Created > i.Lifetime
}

// CreateInvite stores a new invite, and removes the expired ones. An invite is revoked when its creator's credentials
// become invalid, or when the creator loses the admin permission on all repositories. If either has already happened,
// the command is refused with ErrAccessChanged.
type CreateInvite struct {
	Hash     []byte
	Lifetime uint64 // in milliseconds
	By       model.Inviter
}

func (cmd CreateInvite) apply(c *change) (Result, error) {
	if err := checkID(hex.EncodeToString(cmd.Hash)); err != nil {
		return nil, err
	}
	if !c.mayInvite(cmd.By) {
		return nil, ErrAccessChanged
	}

	c.deleteInvites(func(old Invite) bool { return old.isExpired(c.now) })
	c.putRecord(tableInvites, cmd.Hash, &Invite{Hash: cmd.Hash, Created: c.now, Lifetime: cmd.Lifetime, By: cmd.By})

	return Done{}, nil
}

// mayInvite reports whether the creator of an invite still has valid credentials and the admin permission on all
// repositories. An invite that names no creator doesn't depend on any account.
func (c *change) mayInvite(inviter model.Inviter) bool {
	if inviter.Name == "" {
		return true
	}

	var account Principal
	found := c.getRecord(tablePrincipals, []byte(inviter.Name), &account)
	if !found || account.Generation != inviter.Generation || c.standingOf(inviter.Name) == StandingSuspended {
		return false
	}

	// The identity provider or trust rule that authenticated the creator must still accept that login.
	if inviter.Provider != "" {
		k := key(KindProvider, inviter.Provider)
		if account.Robot {
			k = key(KindTrust, strings.TrimPrefix(inviter.Provider, "rule:"))
		}

		var provider Document
		found := c.getRecord(tableDocuments, k, &provider)
		login := inviter.ProviderGeneration
		if !found || login < provider.OldestLogin() || login > provider.Generation {
			return false
		}
	}

	isAdmin := func(subject string) bool { return c.has(tableGrants, grantKey(firstGrant(subject))) }
	isAdminGroup := func(group string) bool { return isAdmin(SubjectGroup + group) }

	return isAdmin(inviter.Name) || slices.ContainsFunc(inviter.Groups, isAdminGroup)
}

func (c *change) deleteInvites(shouldDelete func(Invite) bool) {
	for _, k := range keysBelow[string](c.tx, tableInvites, nil, math.MaxInt) {
		var invite Invite
		found := c.getRecord(tableInvites, []byte(k), &invite)
		if found && shouldDelete(invite) {
			c.del(tableInvites, []byte(k))
		}
	}
}

// RedeemInvite removes an invite. It is used both when a node joins with the invite and when the invite is revoked. The
// command is refused with ErrInviteUnknown or ErrInviteExpired if the invite isn't valid.
type RedeemInvite struct {
	Hash []byte
}

func (cmd RedeemInvite) apply(c *change) (Result, error) {
	var invite Invite
	if !c.getRecord(tableInvites, cmd.Hash, &invite) {
		return nil, ErrInviteUnknown
	}
	if invite.isExpired(c.now) {
		return nil, ErrInviteExpired
	}

	c.del(tableInvites, cmd.Hash)
	return Done{}, nil
}

// InviteExpiry returns the expiry time of the unused invite with the given key hash, or the zero time if there is no
// such invite. It fails only if the state can't be read.
func (s *State) InviteExpiry(keyHash []byte) (time.Time, error) {
	return s.query(func(tx *bolt.Tx) (time.Time, error) {
		// All hashes have the same length, so at most one key has this prefix.
		invites, err := recordsOf[Invite](tx, tableInvites, keyHash)
		if err != nil || len(invites) == 0 {
			return time.Time{}, err
		}

		return invites[0].Expires(), nil
	})
}

// Invites returns all unused invites, some of which may have expired. It fails only if the state can't be read.
func (s *State) Invites() ([]Invite, error) {
	return s.query(func(tx *bolt.Tx) ([]Invite, error) {
		return recordsOf[Invite](tx, tableInvites, nil)
	})
}
