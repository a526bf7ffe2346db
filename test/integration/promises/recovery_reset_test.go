package promises

import (
	"bytes"
	"encoding/binary"
	"errors"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/hashicorp/raft"
	bolt "go.etcd.io/bbolt"

	"pier/api/client"
	"pier/cluster/raftlog"
	"pier/cmd/pier/config"
	"pier/cmd/pier/node"
	"pier/cmd/pier/repair"
	"pier/test/kit/bubble"
	"pier/test/kit/harness"
	"pier/test/kit/tier"
)

// A node that can't start can be reset with `pier cluster rejoin`, as the error messages advise. It finds its cluster
// again, also if it once joined by an invite, and keeps its layers.
func TestResetNodeRejoinsItsCluster(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		c, img := harness.StartWithImage(t, 2)

		x := c.StartAlone()
		invite, err := client.CreateInvite.Do(t.Context(), c.Nodes[0].Control(), client.InviteRequest{})
		c.Must(err)
		c.Must(x.Join(client.JoinRequest{Token: invite.Token}))
		c.Whole(img)

		x.Kill()
		c.Must(os.Remove(filepath.Join(x.Dir, "state.db")))
		c.Must(repair.Rejoin(x.Dir))

		x.Start()
		c.WaitReady()
		c.Whole(img)
		c.Eventually("the cluster is healthy with three nodes", func() bool {
			s, err := client.GetStatus.Do(t.Context(), x.Control(), client.None{})
			return err == nil && s.Healthy && len(s.Nodes) == 3 && s.CanFail == 1
		})
	})
}

// A reset node that finds no cluster must not become a new registry without authentication. It waits, and can still
// join by invite.
func TestResetNodeServesNoClient(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c, img := harness.StartWithImage(t, 1)
		x := c.StartAlone()
		x.Stop()
		c.Must(repair.Rejoin(x.Dir))
		before := x.Logged("msg=ready")
		x.Start()
		c.Eventually("the reset node has started", func() bool {
			return x.Logged("knows no cluster")+x.Logged("msg=ready") > before
		})
		if _, _, err := x.Want(http.StatusServiceUnavailable, "GET", "/v2/", nil); err != nil {
			t.Errorf("GET /v2/ on a reset node without a cluster: %v; want status 503", err)
		}
		invite, err := client.CreateInvite.Do(t.Context(), c.Nodes[0].Control(), client.InviteRequest{})
		c.Must(err)
		c.Must(x.Join(client.JoinRequest{Token: invite.Token}))
		c.WaitReady()
		c.Whole(img)
	})
}

// A mistaken reset can be undone. This matters when all nodes were reset, because no other node has their state.
func TestRecoveryUndoesAResetOfAllNodes(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		c, img := harness.StartWithImage(t, 2)
		for _, x := range c.Nodes {
			x.Stop()
			c.Must(repair.Rejoin(x.Dir))
		}

		first := c.Nodes[0]
		first.Start()
		c.Eventually("the reset node waits for its peers", func() bool {
			return first.Logged("waiting for the other nodes") > 0
		})

		first.Stop()
		c.Must(repair.Rejoin(first.Dir)) // A second reset must not lose the saved state.
		before, err := repair.Examine(first.Dir, repair.Accept{})
		c.Must(err)
		if before.Tags != 1 {
			t.Errorf("Examine after two resets = %+v, want one tag", before)
		}

		recoverNode(c, first)
		for _, x := range c.Nodes {
			x.Start()
		}
		c.WaitReady()

		// Once the nodes are ready, the *.former files that the reset saved must be gone. Otherwise a later recovery would
		// return to that old state.
		for _, x := range c.Nodes {
			if old, err := filepath.Glob(filepath.Join(x.Dir, "*.former")); len(old) > 0 || err != nil {
				t.Errorf("files from before the reset on %s = %v, %v, want none", x.Name, old, err)
			}
		}

		c.Whole(img)
	})
}

// The only node of a registry has a damaged state, or none. Its log still has all changes, so recovering the node
// brings them back, also after a reset.
func TestDamagedStateIsRebuilt(t *testing.T) {
	t.Parallel()

	for name, prepare := range map[string]func(dir string) error{
		"recover": func(dir string) error { _, err := repair.Examine(dir, repair.Accept{}); return err },
		"rejoin":  repair.Rejoin,
		"lost":    func(dir string) error { return os.Remove(filepath.Join(dir, "state.db")) },
	} {
		bubble.Run(t, name, func(t *testing.T) {
			c, img := harness.StartWithImage(t, 1)
			x := c.Nodes[0]

			x.Kill()
			c.Must(os.Truncate(filepath.Join(x.Dir, "state.db"), 9000))
			c.Must(prepare(x.Dir))

			recoverNode(c, x)
			x.Start()
			c.WaitReady()
			c.Whole(img)
		})
	}
}

// crashAfterPush pushes an image and kills the node. It returns the state's file, and its content before the push.
func crashAfterPush(c *harness.Cluster, x *harness.Node, img harness.Image) (file string, before []byte) {
	c.T.Helper()
	x.Stop()
	file = filepath.Join(x.Dir, "state.db")
	before, err := os.ReadFile(file)
	c.Must(err)
	x.Start()
	c.WaitReady()
	c.Must(x.Push(img))
	x.Kill()
	return file, before
}

// emptyJournal moves all entries of a stopped node's log to raft.db, by an entry that is too large for the journal.
func emptyJournal(c *harness.Cluster, x *harness.Node) {
	c.T.Helper()
	nothing := func() (index, term uint64) { return 0, 0 }
	log, err := raftlog.Open(raftlog.Config{Path: filepath.Join(x.Dir, "raft.db"), Snapshot: nothing})
	c.Must(err)
	last, err := log.LastIndex()
	large := &raft.Log{Index: last + 1, Data: make([]byte, 4<<20)}
	c.Must(errors.Join(err, log.StoreLog(large), log.DeleteRange(large.Index, large.Index), log.Close()))
}

// Examine must ignore a damaged Raft log entry and all later ones, even when it rebuilds the state from the log. The
// operator can then see that another surviving node has newer data.
func TestDamagedEntryEndsTheLog(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		c, img := harness.StartWithImage(t, 1)
		x := c.Nodes[0]
		file, before := crashAfterPush(c, x, harness.NewImage("team/app", "last", 1000))

		emptyJournal(c, x)
		db, err := bolt.Open(filepath.Join(x.Dir, "raft.db"), 0o600, nil)
		c.Must(err)

		var damaged uint64
		c.Must(errors.Join(db.Update(func(tx *bolt.Tx) error {
			entries := tx.Bucket([]byte("logs")).Cursor()
			entries.Last()
			k, _ := entries.Prev()
			damaged = binary.BigEndian.Uint64(k)
			return entries.Bucket().Put(bytes.Clone(k), []byte("damaged"))
		}), db.Close()))

		c.Must(os.WriteFile(file, before[:9000], 0o600))
		_, err = repair.Examine(x.Dir, repair.Accept{})
		wantErrorWith(t, "rebuild an unreadable state from a part of the log", err, "--accept-older")

		for name, state := range map[string][]byte{"old state": before, "damaged state": before[:9000]} {
			c.Must(os.WriteFile(file, state, 0o600))
			if s, err := repair.Examine(x.Dir, older); err != nil || s.Entry >= damaged || s.Tags != 1 {
				t.Errorf("%s: with entry %d damaged, Examine = %+v, %v, want an earlier entry and one tag", name, damaged, s, err)
			}
		}

		_, err = repair.Recover(x.Dir, older)
		c.Must(err)
		x.Start()
		c.WaitReady()
		c.Whole(img)
	})
}

// New machines replace most nodes, and form an empty registry while the remaining node is stopped. If that node is
// reset, it doesn't give up its images to join the empty registry.
func TestResetNodeWithImagesRefusesToJoinAnEmptyRegistry(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		replaced := false
		c := harness.StartConfigured(t, 3, func(x *harness.Node, cfg *config.Config) {
			if replaced && x.Name != "n1" {
				// The replacement nodes form a cluster without n1.
				cfg.Join, cfg.BootstrapExpect = cfg.Join[1:], 2
			}
		})

		img := harness.NewImage("team/app", "1", 10)
		c.Must(c.Nodes[0].Push(img))
		c.Whole(img)

		for _, x := range c.Nodes {
			x.Kill()
		}
		first, fresh := c.Nodes[0], c.Nodes[1:]
		c.Must(repair.Rejoin(first.Dir))

		replaced = true
		for _, x := range fresh {
			x.Wipe()
			x.Start()
		}
		c.WaitReady()

		_, err := client.AddUser.Do(t.Context(), fresh[0].Control(),
			client.UserRequest{Name: "root", Password: "a long password"})
		c.Must(err)

		first.Start()
		c.Eventually("the reset node exits", first.Ended)

		for _, x := range fresh {
			x.Kill()
			x.Wipe()
		}

		replaced = false
		recoverNode(c, first)
		first.Start()
		c.WaitReady()

		for _, x := range fresh {
			x.Start()
		}
		c.WaitReady()
		c.Whole(img)
	})
}

// A member must refuse to start if its cluster secret is missing. A data directory was copied without the cluster's
// secret. With a new secret the node would reach no other one, and `pier doctor` would advise to recover it, which
// makes a second cluster.
func TestMemberDoesNotStartWithoutTheClusterSecret(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := harness.Start(t, 2)
		x := c.Nodes[0]
		c.Must(x.Push(harness.NewImage("team/app", "1", 1000)))
		x.Stop()
		cfg := config.Default()
		cfg.DataDir, cfg.Listen, cfg.ClusterListen = x.Dir, "127.0.0.1:0", "127.0.0.1:0"
		n, err := node.New(t.Context(), cfg, node.Options{Network: c.Net.Of(x.Name)})
		if err == nil {
			n.Close()
		}
		if err == nil || !strings.Contains(err.Error(), "copy it from another node") {
			t.Errorf("starting without the cluster secret = %v, want the advice to copy it from another node", err)
		}
		x.Start()
		c.WaitReady()
	})
}
