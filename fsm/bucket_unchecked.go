package fsm

import (
	bolt "go.etcd.io/bbolt"

	"pier/internal/model"
)

// uncheckedKey returns the key in tableMeta that marks a blob's object as unchecked. Few objects have such a key, and
// only briefly, so they need no table of their own.
func uncheckedKey(h hash) []byte { return key("unchecked", string(h)) }

func isUnchecked(tx *bolt.Tx, h hash) bool { return readNumber(tx, uncheckedKey(h)) != 0 }

// doubtObject keeps a blob that was uploaded again on the disks, until ConfirmObject vouches for its object (rule 8).
func (c *change) doubtObject(h hash) {
	if storedLevel(c.tx) >= levelLogins && c.objectOf(h).Status == model.ObjectStored {
		c.putNumber(uncheckedKey(h), c.index)
	}
}

// ConfirmObject records that an unchecked object has been read, and is intact. It has no effect if the object has been
// replaced, or if its blob was uploaded once more after the read began.
type ConfirmObject struct {
	Key model.ObjectKey
	// Began is the last log index that the node had applied before the read.
	Began uint64
}

func (cmd ConfirmObject) apply(c *change) (Result, error) {
	h := hashOf(cmd.Key.Digest())
	object := c.objectOf(h)
	if !object.Unchecked || object.Key != cmd.Key || readNumber(c.tx, uncheckedKey(h)) > cmd.Began {
		return Done{}, nil
	}

	var blob blobRecord
	c.getRecord(tableBlobs, []byte(h), &blob)
	c.putObject(h, blob, c.takeObject(h))
	return Done{}, nil
}

// UncheckedObjects returns up to ObjectBatch objects that wait for ConfirmObject. It fails only if the state can't be
// read.
func (s *State) UncheckedObjects() ([]Object, error) {
	return s.query(func(tx *bolt.Tx) ([]Object, error) {
		var objects []Object
		for _, h := range keysBelow[hash](tx, tableMeta, uncheckedKey(""), ObjectBatch) {
			object, err := readObject(tx, h)
			if err != nil {
				return nil, err
			}
			objects = append(objects, object)
		}
		return objects, nil
	})
}
