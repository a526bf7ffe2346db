package harness

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"sync"
	"time"

	"github.com/opencontainers/go-digest"
	bolt "go.etcd.io/bbolt"

	"pier/fsm"
	"pier/internal/model"
)

// end is the cluster's test cleanup. It heals the network, checks the invariants unless the test has already failed,
// and kills the nodes.
func (c *Cluster) end() {
	if c.Net != nil {
		c.Net.Heal()
	}

	if !c.T.Failed() && !c.opts.EndsBroken {
		c.checkInvariants()
	}

	var kills sync.WaitGroup
	for _, x := range c.Nodes {
		kills.Go(x.Kill)
	}
	kills.Wait()
}

var errStatesDiffer = errors.New("two nodes have different states at the same log index")

// checkInvariants fails the test if the running nodes violate one of these invariants:
//   - Nodes that have applied the same log index have equal states.
//   - A node that should replicate all blobs has every blob that its state lists, unless it is in the bucket.
//   - The content of each blob matches its digest.
func (c *Cluster) checkInvariants() {
	if err := c.awaitConvergence(); err != nil {
		c.T.Errorf("an invariant is broken: %v", err)
		return
	}

	for _, members := range c.groups() {
		for _, x := range members {
			if err := x.checkBlobs(); err != nil {
				c.T.Errorf("an invariant is broken: %v", err)
			}
		}
	}
}

// awaitConvergence gives lagging nodes time to catch up. It returns errStatesDiffer at once, because waiting can't
// repair diverged states.
func (c *Cluster) awaitConvergence() error {
	deadline := time.Now().Add(waitTimeout)
	for {
		err := c.checkConverged()
		if err == nil || errors.Is(err, errStatesDiffer) || time.Now().After(deadline) {
			return err
		}

		<-time.After(50 * time.Millisecond)
	}
}

// groups returns the running members of each cluster that has a leader, since a test may run several clusters. A node
// that was removed from its cluster is in no group.
func (c *Cluster) groups() [][]*Node {
	var groups [][]*Node
	for _, leader := range c.Nodes {
		if leader.Ended() || leader.Cluster().Role() != "leader" {
			continue
		}

		isMember := map[string]bool{}
		for _, member := range leader.Cluster().Members() {
			isMember[string(member.ID)] = true
		}

		var group []*Node
		for _, x := range c.Nodes {
			if !x.Ended() && isMember[x.ID()] {
				group = append(group, x)
			}
		}
		groups = append(groups, group)
	}

	return groups
}

// checkConverged returns an error unless the members of each cluster have equal states and all of their replicas.
func (c *Cluster) checkConverged() error {
	groups := c.groups()
	if len(groups) == 0 {
		return errors.New("there is no leader")
	}

	var errs []error
	for _, members := range groups {
		if err := checkEqualStates(members); err != nil {
			errs = append(errs, err)
			continue
		}
		errs = append(errs, checkReplicas(members))
	}

	return errors.Join(errs...)
}

// checkEqualStates compares the state of each member with that of the first. It returns errStatesDiffer if two states
// differ at the same log index, and another error if a member lags behind.
func checkEqualStates(members []*Node) error {
	if len(members) == 0 {
		return nil
	}

	first := members[0]
	wantIndex, want, err := first.Content()
	if err != nil {
		return err
	}

	for _, x := range members[1:] {
		index, got, err := x.Content()
		if err != nil {
			return err
		}
		if index != wantIndex {
			return fmt.Errorf("%s has applied the log up to index %d, but %s up to %d", x.Name, index, first.Name, wantIndex)
		}

		for key := range got {
			if got[key] != want[key] {
				return fmt.Errorf("%w: %s and %s, entry %d, key %q", errStatesDiffer, first.Name, x.Name, index, key)
			}
		}
		if len(got) != len(want) {
			return fmt.Errorf("%w: %s has %d keys, but %s has %d", errStatesDiffer, first.Name, len(want), x.Name, len(got))
		}
	}

	return nil
}

// checkReplicas returns an error if a member that should have a replica of every blob is missing one.
func checkReplicas(members []*Node) error {
	for _, x := range members {
		wanted, err := x.wantedBlobs()
		if err != nil {
			return err
		}

		for _, blob := range wanted {
			if x.mustHold(blob.Digest) && !x.Holds(blob.Digest) {
				return fmt.Errorf("%s is missing its replica of blob %s", x.Name, blob.Digest)
			}
		}
	}

	return nil
}

// State returns the node's replicated state. It commits pending changes first, so that queries see every command that
// the node has applied.
func (x *Node) State() *fsm.Machine {
	state := x.Node.State()
	_ = state.Commit() // Commit fails if the state has halted, and then the caller's queries fail too.
	return state
}

// Content takes a Raft snapshot of the node's state, and returns the snapshot's log index and all database values,
// keyed by "BUCKET KEY". Content fails if the snapshot can't be taken or read.
func (x *Node) Content() (index uint64, keys map[string]string, err error) {
	meta, snapshot, err := x.State().Snapshots().Open("state")
	if err != nil {
		return 0, nil, err
	}
	defer func() { _ = snapshot.Close() }()

	path := filepath.Join(x.cluster.dir, x.Name+".copy")
	if err := extractDatabase(snapshot, path); err != nil {
		return 0, nil, err
	}

	keys, err = readDatabase(path)
	return meta.Index, keys, errors.Join(err, os.Remove(path))
}

// extractDatabase writes the database in a snapshot to path, without the checksum that precedes it.
func extractDatabase(snapshot io.Reader, path string) error {
	if _, err := io.ReadFull(snapshot, make([]byte, sha256.Size)); err != nil {
		return err
	}

	file, err := os.Create(path)
	if err != nil {
		return err
	}

	_, err = io.Copy(file, snapshot)
	return errors.Join(err, file.Close())
}

// readDatabase returns all values of a bbolt database, keyed by "BUCKET KEY".
func readDatabase(path string) (map[string]string, error) {
	db, err := bolt.Open(path, 0o600, &bolt.Options{ReadOnly: true})
	if err != nil {
		return nil, err
	}

	values := map[string]string{}
	err = db.View(func(tx *bolt.Tx) error {
		return tx.ForEach(func(name []byte, bucket *bolt.Bucket) error {
			return bucket.ForEach(func(key, value []byte) error {
				values[string(name)+" "+string(key)] = string(value)
				return nil
			})
		})
	})

	return values, errors.Join(err, db.Close())
}

// wantedBlobs returns all blobs that the node's state lists.
func (x *Node) wantedBlobs() ([]model.Blob, error) {
	var all []model.Blob
	var last digest.Digest
	for {
		page, more, err := x.State().Blobs(last, 1000)
		all = append(all, page...)
		if err != nil || !more {
			return all, err
		}
		last = page[len(page)-1].Digest
	}
}

// checkBlobs verifies the node's blob files against the digests in its state.
func (x *Node) checkBlobs() error {
	wanted, err := x.wantedBlobs()
	if err != nil {
		return err
	}

	for _, blob := range wanted {
		if err := x.checkBlob(blob.Digest); err != nil {
			return err
		}
	}
	return nil
}

func (x *Node) checkBlob(want digest.Digest) error {
	file, err := os.Open(x.BlobPath(want))
	if errors.Is(err, os.ErrNotExist) && !x.mustHold(want) {
		return nil
	}
	if err != nil {
		return err
	}
	defer func() { _ = file.Close() }()

	got, err := want.Algorithm().FromReader(file)
	if err != nil {
		return err
	}

	if got != want {
		return fmt.Errorf("%s has a corrupt blob: its digest is %s, want %s", x.Name, got, want)
	}
	return nil
}

// mustHold reports whether the node replicates all blobs, and the bucket doesn't have this one.
func (x *Node) mustHold(d digest.Digest) bool {
	_, object, _ := x.State().Object(d)
	return !x.isCache && x.Cluster().Replication().Replicas == 0 && object.Status != model.ObjectStored
}
