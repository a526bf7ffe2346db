package fsm

import (
	"path/filepath"
	"testing"

	"github.com/hashicorp/raft"
	bolt "go.etcd.io/bbolt"
)

// A node that can't decode a quota policy must stop. If it ignored the policy, it would store a blob that the other
// nodes refuse.
func TestDamagedPolicyStopsTheNode(t *testing.T) {
	s, fatal := openExpectingHalt(t, filepath.Join(t.TempDir(), "state.db"))
	must(t, s, setPolicy(Policy{Pattern: "app", Quota: 1}))

	err := s.db.Update(func(tx *bolt.Tx) error {
		return tx.Bucket(tablePolicies).Put([]byte("app"), []byte("damaged"))
	})
	if err != nil {
		t.Fatal(err)
	}

	data, err := Encode(CommandID{}, LinkBlob{Repo: "app", Digest: blobDigest(1), Size: 100})
	if err != nil {
		t.Fatal(err)
	}
	s.Apply(&raft.Log{Index: s.AppliedIndex() + 1, Term: 1, Data: data})

	if *fatal == nil {
		t.Error("the node applied a command despite a damaged policy, want a fatal error")
	}
}
