//go:build e2e

package upgrade

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"

	bolt "go.etcd.io/bbolt"

	"pier/api/client"
	"pier/cmd/pier/datadir"
	"pier/test/kit/process"
	"pier/test/kit/wait"
)

// indexKey is the key under which a state stores the index of its last applied log entry.
const indexKey = "/meta/applied"

// control returns a client for a node's control socket.
func control(n *process.Node) *client.Client {
	return client.New(client.Options{Socket: datadir.Socket(n.DataDir)})
}

// wantEqualStates waits until all nodes have applied the same Raft log index, and checks that their states are
// identical.
func wantEqualStates(t *testing.T, nodes []*process.Node) {
	t.Helper()

	file := filepath.Join(t.TempDir(), "state.db")
	states := make([]map[string]string, len(nodes))
	wait.Until(t, waitTimeout, "all nodes are at the same index", func() (err error) {
		for i, n := range nodes {
			if states[i], err = readState(t.Context(), n, file); err != nil {
				return fmt.Errorf("%s: %w", n.Name, err)
			}
			if at, first := states[i][indexKey], states[0][indexKey]; at == "" || at != first {
				return fmt.Errorf("the applied index of %s is %x, and that of %s is %x; want the same index",
					n.Name, at, nodes[0].Name, first)
			}
		}
		return nil
	})

	for i, state := range states {
		// Compare each node with the next, and the last with the first, so that an extra key on any node is found.
		next := (i + 1) % len(nodes)
		for key, value := range state {
			if other, ok := states[next][key]; !ok || other != value {
				t.Fatalf("the states differ at the same index: %q is %x on %s, and %x on %s (exists: %t)",
					key, value, nodes[i].Name, other, nodes[next].Name, ok)
			}
		}
	}
}

// readState downloads a node's state to a file, and returns its values by their paths.
func readState(ctx context.Context, n *process.Node, file string) (map[string]string, error) {
	var state bytes.Buffer
	if err := control(n).ReadState(ctx, &state); err != nil {
		return nil, err
	}
	if err := os.WriteFile(file, state.Bytes(), 0o600); err != nil {
		return nil, err
	}
	db, err := bolt.Open(file, 0o600, &bolt.Options{ReadOnly: true})
	if err != nil {
		return nil, err
	}
	values := map[string]string{}
	err = db.View(func(tx *bolt.Tx) error {
		return tx.ForEach(func(name []byte, b *bolt.Bucket) error { return readBucket(b, "/"+string(name), values) })
	})
	return values, errors.Join(err, db.Close())
}

func readBucket(b *bolt.Bucket, path string, into map[string]string) error {
	return b.ForEach(func(key, value []byte) error {
		if inner := b.Bucket(key); inner != nil {
			return readBucket(inner, path+"/"+string(key), into)
		}
		into[path+"/"+string(key)] = string(value)
		return nil
	})
}
