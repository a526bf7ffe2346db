package fsm

import (
	"errors"

	"github.com/hashicorp/raft"
	bolt "go.etcd.io/bbolt"
)

// Detach turns the state into that of a new cluster with one server. It forgets the old cluster's nodes, invites and
// ID, and returns the last term. The holds of running backups end. Images, users, permissions, policies and the
// progress of a secret rotation stay.
func (s *State) Detach(server raft.Server) (term uint64, err error) {
	cfg := raft.EncodeConfiguration(raft.Configuration{Servers: []raft.Server{server}})
	err = s.db.Update(func(tx *bolt.Tx) error {
		term = readNumber(tx, keyTerm)
		for _, name := range [][]byte{bucketNodes, bucketSenders, bucketAnswers, bucketInvites} {
			if err := errors.Join(tx.DeleteBucket(name), create(tx, name)); err != nil {
				return err
			}
		}
		return errors.Join(
			tx.Bucket(bucketMeta).Put(keyConfiguration, append(number(readNumber(tx, keyApplied)), cfg...)),
			tx.Bucket(bucketMeta).Delete(keyHolds),
			tx.Bucket(bucketSettings).Delete([]byte(SettingClusterID)),
		)
	})
	return term, err
}

// ForgetRotation deletes the progress of the rotation of the cluster's secret.
func (s *State) ForgetRotation() error {
	return s.db.Update(func(tx *bolt.Tx) error {
		return tx.Bucket(bucketDocuments).Delete(key(KindRotation, "secret"))
	})
}

func create(tx *bolt.Tx, bucket []byte) error {
	_, err := tx.CreateBucket(bucket)
	return err
}
