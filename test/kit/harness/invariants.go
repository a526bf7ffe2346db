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

// end runs when the test ends. It heals the network, checks the invariants unless the test has failed, and kills the
// nodes.
func (c *Cluster) end() {
	if c.Net != nil {
		c.Net.Heal()
	}
	if !c.T.Failed() {
		c.checkInvariants()
	}
	var all sync.WaitGroup
	for _, x := range c.Nodes {
		all.Go(x.Kill)
	}
	all.Wait()
}

var errStatesDiffer = errors.New("two states at the same index differ")

// checkInvariants fails the test if the running nodes break an invariant: after the same log index their states are equal, each
// node has every blob that its state wants, and the bytes of each blob match its digest.
func (c *Cluster) checkInvariants() {
	deadline := time.Now().Add(waitTimeout)
	for {
		groups := c.groups()
		fault := errors.New("there is no leader")
		if len(groups) > 0 {
			fault = nil
		}
		for _, members := range groups {
			fault = errors.Join(fault, c.checkConverged(members))
		}
		if fault == nil {
			break
		}
		if errors.Is(fault, errStatesDiffer) || time.Now().After(deadline) {
			c.T.Errorf("an invariant is broken: %v", fault)
			return
		}
		<-time.After(50 * time.Millisecond)
	}
	for _, members := range c.groups() {
		for _, x := range members {
			if err := x.checkBlobs(); err != nil {
				c.T.Errorf("an invariant is broken: %v", err)
			}
		}
	}
}

// groups returns the running members of each cluster that has a leader. Removed nodes are in no group.
func (c *Cluster) groups() [][]*Node {
	var groups [][]*Node
	for _, leader := range c.Nodes {
		if leader.Ended() || leader.Cluster().Role() != "leader" {
			continue
		}
		in := map[string]bool{}
		for _, m := range leader.Cluster().Members() {
			in[string(m.ID)] = true
		}
		var group []*Node
		for _, x := range c.Nodes {
			if !x.Ended() && in[x.ID()] {
				group = append(group, x)
			}
		}
		groups = append(groups, group)
	}
	return groups
}

// checkConverged returns an error unless the members have equal states, and each has the blobs that its state wants.
func (c *Cluster) checkConverged(members []*Node) error {
	var first map[string]string
	var index uint64
	for i, x := range members {
		at, content, err := x.Content()
		if err != nil {
			return err
		}
		if i == 0 {
			first, index = content, at
			continue
		}
		if at != index {
			return fmt.Errorf("%s has applied %d, %s %d", x.Name, at, members[0].Name, index)
		}
		for k := range content {
			if first[k] != content[k] {
				return fmt.Errorf("%w: %s and %s, entry %d, key %q", errStatesDiffer, members[0].Name, x.Name, at, k)
			}
		}
		if len(first) != len(content) {
			return fmt.Errorf("%w: %s has %d keys, %s %d", errStatesDiffer, members[0].Name, len(first), x.Name, len(content))
		}
	}
	for _, x := range members {
		wanted, err := x.wantedBlobs()
		if err != nil {
			return err
		}
		for _, b := range wanted {
			if x.holdsAll() && !x.Holds(b.Digest) {
				return fmt.Errorf("%s should have %s, but doesn't", x.Name, b.Digest)
			}
		}
	}
	return nil
}

// State returns the node's state, with all that is applied.
func (x *Node) State() *fsm.State {
	s := x.Node.State()
	_ = s.Commit() // it fails if the state has stopped, and then queries fail too
	return s
}

// Content takes a snapshot of the state, as for a follower that was away, and reads all its keys.
func (x *Node) Content() (index uint64, keys map[string]string, err error) {
	meta, r, err := x.State().Snapshots().Open("state")
	if err != nil {
		return 0, nil, err
	}
	defer func() { _ = r.Close() }()
	path := filepath.Join(x.cluster.dir, x.Name+".copy")
	f, err := os.Create(path)
	if err != nil {
		return 0, nil, err
	}
	_, err = io.ReadFull(r, make([]byte, sha256.Size)) // skip the checksum before the state
	if err == nil {
		_, err = io.Copy(f, r)
	}
	if err = errors.Join(err, f.Close()); err != nil {
		return 0, nil, err
	}
	db, err := bolt.Open(path, 0o600, &bolt.Options{ReadOnly: true})
	if err != nil {
		return 0, nil, err
	}
	keys = map[string]string{}
	err = db.View(func(tx *bolt.Tx) error {
		return tx.ForEach(func(name []byte, b *bolt.Bucket) error {
			return b.ForEach(func(k, v []byte) error {
				keys[string(name)+" "+string(k)] = string(v)
				return nil
			})
		})
	})
	return meta.Index, keys, errors.Join(err, db.Close(), os.Remove(path))
}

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

// checkBlobs checks the digest of every wanted blob on the node's disk.
func (x *Node) checkBlobs() error {
	wanted, err := x.wantedBlobs()
	if err != nil {
		return err
	}
	for _, b := range wanted {
		f, err := os.Open(x.BlobPath(b.Digest))
		if errors.Is(err, os.ErrNotExist) && !x.holdsAll() {
			continue
		}
		if err != nil {
			return err
		}
		got, err := b.Digest.Algorithm().FromReader(f)
		_ = f.Close()
		if err != nil {
			return err
		}
		if got != b.Digest {
			return fmt.Errorf("%s has bytes of %s under %s", x.Name, got, b.Digest)
		}
	}
	return nil
}

// holdsAll reports whether the node should have a replica of every blob.
func (x *Node) holdsAll() bool { return !x.isCache && x.Cluster().Replication().Replicas == 0 }
