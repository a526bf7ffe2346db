package fsm

import (
	"bytes"
	"time"

	bolt "go.etcd.io/bbolt"

	"pier/internal/oci"
)

// maxSkippedAttachments limits how many attachment tags ListedRepos skips on its way to a repository's newest image.
const maxSkippedAttachments = 1000

// ListedRepo describes a repository in a list.
type ListedRepo struct {
	RepoInfo
	// LastPush is the push time of the newest tag that isn't an attachment, so that an imported repository shows its
	// real age. If there is no such tag, LastPush is when the last manifest arrived.
	LastPush time.Time
}

// ListedRepos describes the named repositories, and leaves out those that don't exist. It reads them all in one
// transaction, so callers should pass no more than a few hundred names.
func (s *State) ListedRepos(names ...oci.Repo) ([]ListedRepo, error) {
	return query(s, func(tx *bolt.Tx) ([]ListedRepo, error) {
		moves := tx.Bucket(bucketMoves).Cursor()
		history := tx.Bucket(bucketHistory)

		list := make([]ListedRepo, 0, len(names))
		for _, name := range names {
			repo := findRepo(tx, name)
			if repo == 0 {
				continue
			}

			info, err := readRepoInfo(tx, repo, name)
			if err != nil {
				return nil, err
			}
			listed := ListedRepo{RepoInfo: info, LastPush: info.Pushed}

			if key := newestImageMove(moves, repo); key != nil {
				var newest move
				if err := decode(history.Get(key), &newest); err != nil {
					return nil, err
				}
				listed.LastPush = FromMillis(newest.Pushed)
			}

			list = append(list, listed)
		}
		return list, nil
	})
}

// newestImageMove returns the history key of a repository's newest tag that isn't an attachment, or nil.
func newestImageMove(moves *bolt.Cursor, repo repoID) []byte {
	prefix := repo.key()
	key, _ := moves.Seek(prefix)

	for skipped := 0; skipped < maxSkippedAttachments && bytes.HasPrefix(key, prefix); skipped++ {
		rest := string(key[len(prefix):])
		position := sortKey(rest[:sortKeyBytes])
		tag := oci.Tag(rest[sortKeyBytes:])

		if _, isAttachment := SubjectOfTag(tag); !isAttachment {
			return repo.key(position.historyKey(tag))
		}
		key, _ = moves.Next()
	}
	return nil
}
