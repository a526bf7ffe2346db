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
	Hash    []byte
	Expires int64 // ms since 1970
}

func (i CreateInvite) apply(c *change) (Answer, error) {
	if err := checkID(hex.EncodeToString(i.Hash)); err != nil {
		return nil, err
	}
	for _, hash := range keysBelow[string](c.tx, bucketInvites, nil, math.MaxInt) {
		if binary.BigEndian.Uint64(c.get(bucketInvites, []byte(hash))) < c.now {
			c.del(bucketInvites, []byte(hash))
		}
	}
	c.put(bucketInvites, i.Hash, number(uint64(max(i.Expires, 0))))
	return Done{}, nil
}

// RedeemInvite removes an invite that was used. It is refused with ErrInviteUnknown or ErrInviteExpired.
type RedeemInvite struct {
	Hash []byte
}

func (r RedeemInvite) apply(c *change) (Answer, error) {
	v := c.get(bucketInvites, r.Hash)
	if len(v) != 8 {
		return nil, ErrInviteUnknown
	}
	expires := binary.BigEndian.Uint64(v)
	if expires < c.now {
		return nil, ErrInviteExpired
	}
	c.del(bucketInvites, r.Hash)
	return Done{}, nil
}

// HasInvite reports whether there is an unused invite with this hash. It may have expired.
func (s *State) HasInvite(hash []byte) (bool, error) {
	return query(s, func(tx *bolt.Tx) (bool, error) { return tx.Bucket(bucketInvites).Get(hash) != nil, nil })
}
