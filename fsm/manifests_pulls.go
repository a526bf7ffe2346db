package fsm

import (
	"iter"
	"time"

	"github.com/opencontainers/go-digest"
	bolt "go.etcd.io/bbolt"

	"pier/internal/oci"
)

// PulledWithoutTag iterates over the manifests of a repository that were pulled after the given time, and that have no
// tag of their own, sorted by digest. It reads only the records of pulls, and yields an error only if the state can't
// be read.
func (s *State) PulledWithoutTag(name oci.Repo, since time.Time) iter.Seq2[digest.Digest, error] {
	return s.queryPages("", func(tx *bolt.Tx, after string) ([]digest.Digest, string, error) {
		repo := findRepo(tx, name)
		hashes, more := page[hash](tx, tablePulls, repo.key(), after, iteratorPage)

		var pulled []digest.Digest
		for _, h := range hashes {
			lastPull := FromMillis(pullTime(tx.Bucket(tablePulls).Get(repo.key(string(h)))))
			if lastPull.After(since) && !hasTag(tx, repo, h) {
				pulled = append(pulled, h.digest())
			}
		}
		return pulled, string(lastIfMore(hashes, more)), nil
	})
}
