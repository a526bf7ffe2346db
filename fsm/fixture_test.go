package fsm

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"reflect"
	"slices"
	"testing"
	"time"

	"github.com/hashicorp/raft"
	"github.com/opencontainers/go-digest"
	bolt "go.etcd.io/bbolt"

	"pier/internal/oci"
)

// open opens a state file for the duration of the test. A new file begins at the current command level, as a new
// cluster does. The test fails if the state stops.
func open(t testing.TB, path string) *Machine {
	t.Helper()
	return openAtLevel(t, path, Level)
}

// openAtLevel is like open, but for tests of upgrades and of the rules of older versions.
func openAtLevel(t testing.TB, path string, level int) *Machine {
	t.Helper()
	return openWith(t, Config{Path: path, Fatal: func(err error) { t.Error(err) }}, level)
}

// openExpectingHalt is like open, but for a state that is expected to stop. The returned pointer receives the fatal
// error.
func openExpectingHalt(t *testing.T, path string) (*Machine, *error) {
	t.Helper()

	fatal := new(error)
	return openWith(t, Config{Path: path, Fatal: func(err error) { *fatal = err }}, Level), fatal
}

// openWith opens a state file, and raises a new one to the given level. It does what Finalize does, but without a log
// entry, so that tests can number their own entries from 1.
func openWith(t testing.TB, cfg Config, level int) *Machine {
	t.Helper()

	_, statErr := os.Stat(cfg.Path)
	s, err := Open(cfg)
	succeed(t, err)
	t.Cleanup(func() { _ = s.Close() })

	if os.IsNotExist(statErr) && level > 1 {
		succeed(t, s.db.Update(func(tx *bolt.Tx) error {
			c := newChange(tx)
			c.recordLevel(level)
			return c.store()
		}))
	}
	return s
}

// asProposed replaces a command that occurs only in old logs with the one that nodes propose today.
func asProposed(cmd Command) Command {
	switch old := cmd.(type) {
	case Sweep:
		return firstBatch(old)
	case PutPolicy:
		return EditPolicy{Put: old}
	case DeletePolicy:
		return removePolicy(old.Pattern)
	}
	return cmd
}

// firstBatch returns the command that begins a sweep, with the batch size that package images uses.
func firstBatch(sweep Sweep) SweepBatch { return SweepBatch{Sweep: sweep, Size: 250} }

func setPolicy(policy Policy) EditPolicy { return EditPolicy{Put: PutPolicy{Policy: policy}} }

func removePolicy(pattern string) EditPolicy {
	return EditPolicy{Put: PutPolicy{Policy: Policy{Pattern: pattern}}, Remove: true}
}

// configure stores a Raft configuration as the first log entry. A state can't produce a snapshot without one.
func configure(s *Machine) {
	s.StoreConfiguration(1, raft.Configuration{Servers: []raft.Server{{ID: "n1", Address: "a:1"}}})
}

// do applies and commits a command as the next log entry. It returns the command's result, or the error that refused
// it.
func do(t testing.TB, s *Machine, cmd Command) (Result, error) {
	t.Helper()

	inner := Unwrap(cmd)
	if want := asProposed(inner); reflect.TypeOf(want) != reflect.TypeOf(inner) && s.Level() == Level {
		t.Fatalf("got a %T, which no node proposes at this level; want a %T, or a state from openAtLevel", inner, want)
	}

	data, err := Encode(CommandID{}, cmd)
	if err != nil {
		t.Fatal(err)
	}

	index := s.AppliedIndex() + 1
	entry := &raft.Log{
		Index:      index,
		Term:       1,
		Type:       raft.LogCommand,
		Data:       data,
		AppendedAt: time.UnixMilli(int64(1e12 + index)),
	}

	return DecodeResult(s.Apply(entry).([]byte))
}

// must is like do, but fails the test if the command is refused.
func must(t testing.TB, s *Machine, c Command) Result {
	t.Helper()
	a, err := do(t, s, c)
	if err != nil {
		t.Fatalf("%T was refused: %v", c, err)
	}
	return a
}

// checkConsistent fails the test if the state is inconsistent.
func checkConsistent(t *testing.T, s *Machine) {
	t.Helper()
	if err := s.Check(); err != nil {
		t.Error(err)
	}
}

// blobDigest returns the digest of test blob number i.
func blobDigest(i int) digest.Digest { return digest.FromString(fmt.Sprintf("blob %d", i)) }

// image returns a command that pushes an image manifest. The first blob is its config, and the rest are its layers. The
// subject may be empty.
func image(repo oci.Repo, blobs []digest.Digest, subject digest.Digest, tags ...oci.Tag) PutManifest {
	var b bytes.Buffer
	fmt.Fprintf(&b, `{"schemaVersion":2,"mediaType":%q,"config":{"mediaType":"c","digest":%q,"size":1},"layers":[`,
		oci.TypeOCIManifest, blobs[0])

	for i, d := range blobs[1:] {
		if i > 0 {
			b.WriteByte(',')
		}
		fmt.Fprintf(&b, `{"mediaType":"l","digest":%q,"size":1}`, d)
	}
	b.WriteByte(']')

	if subject != "" {
		fmt.Fprintf(&b, `,"subject":{"mediaType":"m","digest":%q,"size":1},"annotations":{"b":"2","a":"1"}`, subject)
	}
	b.WriteByte('}')

	return PutManifest{
		Repo:      repo,
		Digest:    digest.FromBytes(b.Bytes()),
		MediaType: oci.TypeOCIManifest,
		Body:      b.Bytes(),
		Tags:      tags,
	}
}

// content commits the open transaction, and returns every value in the state file under the name "table/key".
func content(t testing.TB, s *Machine) map[string]string {
	t.Helper()
	if err := s.Commit(); err != nil && !errors.Is(err, ErrHalted) {
		t.Fatal(err)
	}

	out := map[string]string{}
	err := s.view(func(tx *bolt.Tx) error {
		for _, name := range slices.Concat(sharedTables, repoTables) {
			err := tx.Bucket(name).ForEach(func(k, _ []byte) error {
				out[string(name)+"/"+string(k)] = string(valueOf(tx, name, k))
				return nil
			})
			if err != nil {
				return err
			}
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	return out
}

// compare reports each difference between two results of content as a test failure.
func compare(t *testing.T, how string, want, got map[string]string) {
	t.Helper()
	for k, v := range want {
		if _, ok := got[k]; !ok {
			t.Errorf("%s: key %q is missing, want the value %q", how, k, v)
		} else if got[k] != v {
			t.Errorf("%s: value of %q = %q, want %q", how, k, got[k], v)
		}
	}
	for k := range got {
		if _, ok := want[k]; !ok {
			t.Errorf("%s: unexpected key %q", how, k)
		}
	}
}

// push links the test blobs with the given numbers, stores an image that consists of them, and returns its digest.
func push(t *testing.T, s *Machine, r oci.Repo, list []int, subject digest.Digest, tags ...oci.Tag) digest.Digest {
	t.Helper()
	var parts []digest.Digest
	for _, i := range list {
		parts = append(parts, blobDigest(i))
		must(t, s, LinkBlob{Repo: r, Digest: blobDigest(i), Size: 1 << (i % 10)})
	}

	m := image(r, parts, subject, tags...)
	must(t, s, m)
	return m.Digest
}

// passHours advances the cluster hour, and runs garbage collection after each hour as the leader would. It then checks
// that the state is consistent.
func passHours(t *testing.T, s *Machine, hours int) {
	t.Helper()

	for range hours {
		hour, err := s.Hour()
		succeed(t, err)
		finishSweep(t, s, Sweep{Hour: hour + 1})
		wake(t, s, "", WakeExpiring)
	}

	checkConsistent(t, s)
}

// wake applies the commands of State.DueWakings.
func wake(t *testing.T, s *Machine, repo oci.Repo, waking Waking) {
	for cmd, err := range s.DueWakings(repo, waking) {
		succeed(t, err)
		must(t, s, cmd)
	}
}

// expireUntagged sets the rule under which untagged images stay only for the undo period.
func expireUntagged(t *testing.T, s *Machine) {
	must(t, s, setPolicy(Policy{Pattern: "**", KeepUntagged: MinKeepUntagged}))
}

// finishSweep runs a garbage collection sweep to its end. It uses tiny batches, so that even a small test needs
// several.
func finishSweep(t *testing.T, s *Machine, sweep Sweep) {
	batch := SweepBatch{Sweep: sweep, Size: 2}
	for more := true; more; {
		result := must(t, s, batch).(SweepBatchResult)
		batch.From = result.Next
		more = result.Swept.More
	}
}

// blobs returns the numbers of the test blobs, from 0 to 9, that a repository contains.
func blobs(t *testing.T, s *Machine, r oci.Repo) []int {
	t.Helper()
	var out []int
	for i := range 10 {
		if _, err := s.Blob(r, blobDigest(i)); err == nil {
			out = append(out, i)
		} else if !errors.Is(err, ErrBlobUnknown) {
			t.Fatal(err)
		}
	}
	return out
}
