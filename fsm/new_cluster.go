package fsm

import (
	"errors"

	"github.com/hashicorp/raft"
	bolt "go.etcd.io/bbolt"
)

// Detach prepares the state for disaster recovery, by making the given server the only member of a new cluster. It
// removes the old cluster's ID, nodes, invites and backup holds. Images, users, permissions, policies and the progress
// of a secret rotation remain. Detach returns the Raft term of the last applied entry.
//
// Detach bypasses the log, so call it only while Raft isn't running. It fails if the state file can't be written.
func (s *State) Detach(server raft.Server) (term uint64, err error) {
	cfg := raft.EncodeConfiguration(raft.Configuration{Servers: []raft.Server{server}})

	err = s.db.Update(func(tx *bolt.Tx) error {
		term = readNumber(tx, keyTerm)
		applied := readNumber(tx, keyApplied)

		for _, bucket := range [][]byte{bucketNodes, bucketSenders, bucketAnswers, bucketInvites} {
			if err := clearBucket(tx, bucket); err != nil {
				return err
			}
		}

		return errors.Join(
			tx.Bucket(bucketMeta).Put(keyConfiguration, append(number(applied), cfg...)),
			tx.Bucket(bucketMeta).Delete(keyHolds),
			tx.Bucket(bucketSettings).Delete([]byte(SettingClusterID)),
		)
	})

	return term, err
}

// ForgetRotation deletes the stored progress of a cluster secret rotation, as part of restoring a backup. It bypasses
// the log, so call it only while Raft isn't running. It fails if the state file can't be written.
func (s *State) ForgetRotation() error {
	return s.db.Update(func(tx *bolt.Tx) error {
		return tx.Bucket(bucketDocuments).Delete(key(KindRotation, "secret"))
	})
}

func clearBucket(tx *bolt.Tx, bucket []byte) error {
	if err := tx.DeleteBucket(bucket); err != nil {
		return err
	}

	_, err := tx.CreateBucket(bucket)
	return err
}
