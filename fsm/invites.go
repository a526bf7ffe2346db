package fsm

import (
	"encoding/binary"
	"encoding/hex"
	"math"

	bolt "go.etcd.io/bbolt"
)

var inviteCommands = numbered{19: CreateInvite{}, 20: RedeemInvite{}}

// CreateInvite stores the hash of an invite's key, and removes expired invites.
type CreateInvite struct {
	Hash     []byte
	Lifetime uint64 // ms
}

func (i CreateInvite) apply(c *change) (Answer, error) {
	if err := checkID(hex.EncodeToString(i.Hash)); err != nil {
		return nil, err
	}
	for _, hash := range keysBelow[string](c.tx, bucketInvites, nil, math.MaxInt) {
		if c.isExpired(c.get(bucketInvites, []byte(hash))) {
			c.del(bucketInvites, []byte(hash))
		}
	}
	c.put(bucketInvites, i.Hash, append(number(c.now), number(i.Lifetime)...))
	return Done{}, nil
}

// isExpired reports whether the state's time is outside an invite's lifetime. It is before it after a wrong clock.
func (c *change) isExpired(invite []byte) bool {
	if len(invite) != 16 {
		return true
	}
	created, lifetime := binary.BigEndian.Uint64(invite), binary.BigEndian.Uint64(invite[8:])
	return c.now < created || c.now-created > lifetime
}

// RedeemInvite removes an invite that was used. It is refused with ErrInviteUnknown or ErrInviteExpired.
type RedeemInvite struct {
	Hash []byte
}

func (r RedeemInvite) apply(c *change) (Answer, error) {
	v := c.get(bucketInvites, r.Hash)
	if len(v) != 16 {
		return nil, ErrInviteUnknown
	}
	if c.isExpired(v) {
		return nil, ErrInviteExpired
	}
	c.del(bucketInvites, r.Hash)
	return Done{}, nil
}

// HasInvite reports whether there is an unused invite with this hash. It may have expired.
func (s *State) HasInvite(hash []byte) (bool, error) {
	return query(s, func(tx *bolt.Tx) (bool, error) { return tx.Bucket(bucketInvites).Get(hash) != nil, nil })
}
