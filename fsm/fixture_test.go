package fsm

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/hashicorp/raft"
	"github.com/opencontainers/go-digest"
	bolt "go.etcd.io/bbolt"

	"pier/internal/oci"
)

// open opens a state file for the duration of the test. The test fails if the state stops.
func open(t testing.TB, path string) *Machine {
	t.Helper()
	s, err := Open(Config{Path: path, Fatal: func(err error) { t.Error(err) }})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = s.Close() })
	return s
}

// stopping is like open, but for a state that is expected to stop. The returned pointer receives the fatal error.
func stopping(t *testing.T, path string) (*Machine, *error) {
	t.Helper()
	fatal := new(error)
	s, err := Open(Config{Path: path, Fatal: func(err error) { *fatal = err }})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = s.Close() })
	return s, fatal
}

// configure stores a Raft configuration as the first log entry. A state can't produce a snapshot without one.
func configure(s *Machine) {
	s.StoreConfiguration(1, raft.Configuration{Servers: []raft.Server{{ID: "n1", Address: "a:1"}}})
}

// do applies and commits a command as the next log entry. It returns the command's result, or the error that refused
// it.
func do(t testing.TB, s *Machine, cmd Command) (Result, error) {
	t.Helper()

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
		t.Fatalf("%T: %v", c, err)
	}
	return a
}

// checkWhole fails the test if the state is inconsistent.
func checkWhole(t *testing.T, s *Machine) {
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

// content commits the open transaction, and returns every value in the state file under the name "bucket/key".
func content(t testing.TB, s *Machine) map[string]string {
	t.Helper()
	if err := s.Commit(); err != nil && !errors.Is(err, ErrHalted) {
		t.Fatal(err)
	}

	out := map[string]string{}
	err := s.view(func(tx *bolt.Tx) error {
		for _, name := range slices.Concat(sharedBuckets, repoBuckets) {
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
		if got[k] != v {
			t.Errorf("%s: %q is %q, not %q", how, k, got[k], v)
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

// passFunc advances the cluster hour, and runs garbage collection after each hour as the leader would. It then checks
// that the state is consistent.
type passFunc func(t *testing.T, s *Machine, hours int)

// withEachSweep runs a test with both commands for garbage collection. The leader uses SweepBatch, unless a node runs
// version 0.1.0.
func withEachSweep(t *testing.T, test func(t *testing.T, pass passFunc)) {
	t.Run("Sweep", func(t *testing.T) { test(t, passWith(finishSweep)) })
	t.Run("SweepBatch", func(t *testing.T) { test(t, passWith(finishSweepInBatches)) })
}

func passWith(finish func(*testing.T, *Machine, Sweep)) passFunc {
	return func(t *testing.T, s *Machine, hours int) {
		t.Helper()

		for range hours {
			hour, err := s.Hour()
			succeed(t, err)
			finish(t, s, Sweep{Hour: hour + 1})
		}

		checkWhole(t, s)
	}
}

func finishSweep(t *testing.T, s *Machine, sweep Sweep) {
	for more := true; more; {
		more = must(t, s, sweep).(SweepResult).More
	}
}

// finishSweepInBatches uses tiny batches, so that even a small test needs several.
func finishSweepInBatches(t *testing.T, s *Machine, sweep Sweep) {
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
