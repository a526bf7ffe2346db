package fsm

import (
	"encoding/hex"
	"math"
	"slices"
	"strings"

	bolt "go.etcd.io/bbolt"

	"pier/internal/model"
)

// Invite is an unused invite, by the hash of its key.
type Invite struct {
	Hash     []byte
	Created  uint64 // ms since 1970
	Lifetime uint64 // ms
	By       model.Inviter
}

// isExpired reports whether the state's time is outside an invite's lifetime. It is before it after a wrong clock.
func (i Invite) isExpired(now uint64) bool { return now < i.Created || now-i.Created > i.Lifetime }

var inviteCommands = numbered{19: CreateInvite{}, 20: RedeemInvite{}}

// CreateInvite stores the hash of an invite's key, and removes expired invites. The invite ends when its maker's login
// ends, or loses admin on **. If that has happened already, the command is refused with ErrAccessChanged.
type CreateInvite struct {
	Hash     []byte
	Lifetime uint64 // ms
	By       model.Inviter
}

func (i CreateInvite) apply(c *change) (Answer, error) {
	if err := checkID(hex.EncodeToString(i.Hash)); err != nil {
		return nil, err
	}
	if !c.mayInvite(i.By) {
		return nil, ErrAccessChanged
	}
	c.deleteInvites(func(old Invite) bool { return old.isExpired(c.now) })
	c.putRecord(bucketInvites, i.Hash, &Invite{Hash: i.Hash, Created: c.now, Lifetime: i.Lifetime, By: i.By})
	return Done{}, nil
}

// mayInvite reports whether a login is still valid, and has admin on **.
func (c *change) mayInvite(by model.Inviter) bool {
	if by.Name == "" {
		return true
	}
	var maker Principal
	if !c.getRecord(bucketPrincipals, []byte(by.Name), &maker) || maker.Generation != by.Generation {
		return false
	}
	if by.Provider != "" {
		k := key(KindProvider, by.Provider)
		if maker.Robot {
			k = key(KindTrust, strings.TrimPrefix(by.Provider, "rule:"))
		}
		var from Document
		if !c.getRecord(bucketDocuments, k, &from) || from.Generation != by.ProviderGeneration {
			return false
		}
	}
	isAdmin := func(subject string) bool { return c.has(bucketGrants, grantKey(firstGrant(subject))) }
	return isAdmin(by.Name) || slices.ContainsFunc(by.Groups, func(g string) bool { return isAdmin(SubjectGroup + g) })
}

func (c *change) deleteInvites(ended func(Invite) bool) {
	for _, hash := range keysBelow[string](c.tx, bucketInvites, nil, math.MaxInt) {
		var i Invite
		if c.getRecord(bucketInvites, []byte(hash), &i) && ended(i) {
			c.del(bucketInvites, []byte(hash))
		}
	}
}

// RedeemInvite removes an invite that was used or revoked. It is refused with ErrInviteUnknown or ErrInviteExpired.
type RedeemInvite struct {
	Hash []byte
}

func (r RedeemInvite) apply(c *change) (Answer, error) {
	var i Invite
	if !c.getRecord(bucketInvites, r.Hash, &i) {
		return nil, ErrInviteUnknown
	}
	if i.isExpired(c.now) {
		return nil, ErrInviteExpired
	}
	c.del(bucketInvites, r.Hash)
	return Done{}, nil
}

// HasInvite reports whether there is an unused invite with this hash. It may have expired.
func (s *State) HasInvite(hash []byte) (bool, error) {
	return query(s, func(tx *bolt.Tx) (bool, error) { return tx.Bucket(bucketInvites).Get(hash) != nil, nil })
}

// Invites returns the unused invites. Some may have expired.
func (s *State) Invites() ([]Invite, error) {
	return query(s, func(tx *bolt.Tx) ([]Invite, error) { return recordsOf[Invite](tx, bucketInvites, nil) })
}
