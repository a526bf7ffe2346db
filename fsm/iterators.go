package fsm

import (
	"iter"
	"strings"

	"github.com/opencontainers/go-digest"
	bolt "go.etcd.io/bbolt"

	"pier/internal/oci"
)

// iteratorPage is how many items an iterator reads in one transaction.
const iteratorPage = 1000

// AllRepositories iterates over the repositories whose names begin with prefix, in byte order, starting after the name
// prefix+after.
//
// Like the other iterators of State, AllRepositories reads one page in each transaction, and no transaction is open
// while the body of the loop runs. The body may therefore be slow or propose commands, but the loop doesn't see a
// consistent snapshot. If a page can't be read, the iterator yields the error and ends.
func (s *State) AllRepositories(prefix, after string) iter.Seq2[oci.Repo, error] {
	return paginate(after, func(after string) ([]oci.Repo, string, error) {
		page, more, err := s.Repositories(prefix, after, iteratorPage)
		return page, strings.TrimPrefix(string(lastIfMore(page, more)), prefix), err
	})
}

// RepositoryNamed is like AllRepositories, but yields only the repository with exactly this name, if it exists. It
// yields an error if the state can't be read.
func (s *State) RepositoryNamed(name string) iter.Seq2[oci.Repo, error] {
	return paginate("", func(string) ([]oci.Repo, string, error) {
		first, _, err := s.Repositories(name, "", 1)
		if len(first) == 0 || string(first[0]) != name {
			return nil, "", err
		}

		return first, "", err
	})
}

// RepositoriesOf is like AllRepositories, but yields the repositories that a policy pattern covers.
func (s *State) RepositoriesOf(policyPattern string) iter.Seq2[oci.Repo, error] {
	if prefix, isWildcard := strings.CutSuffix(policyPattern, "**"); isWildcard {
		return s.AllRepositories(prefix, "")
	}
	return s.RepositoryNamed(policyPattern)
}

// AllTags iterates over the tags of a repository in byte order, starting after the given tag, or at the first tag if
// after is empty. It yields ErrNameUnknown if the repository doesn't exist.
func (s *State) AllTags(repo oci.Repo, after string) iter.Seq2[oci.Tag, error] {
	return paginate(after, func(after string) ([]oci.Tag, string, error) {
		page, more, err := s.Tags(repo, after, iteratorPage)
		return page, string(lastIfMore(page, more)), err
	})
}

// AllTagsByTime iterates over the tags of a repository, the most recently pushed first. It yields ErrNameUnknown if the
// repository doesn't exist.
func (s *State) AllTagsByTime(repo oci.Repo) iter.Seq2[TagInfo, error] {
	return paginate("", func(after string) ([]TagInfo, string, error) {
		return s.TagsByTime(repo, after, iteratorPage)
	})
}

// AllTagsByName is like AllTagsByTime, but goes in byte order. It therefore doesn't miss a tag that is pushed again
// meanwhile.
func (s *State) AllTagsByName(repo oci.Repo) iter.Seq2[TagInfo, error] {
	return paginate("", func(from string) ([]TagInfo, string, error) {
		return s.MatchingTags(repo, "*", from, iteratorPage)
	})
}

// AllManifests iterates over the manifests of a repository, sorted by digest. It yields an error if the state can't be
// read.
func (s *State) AllManifests(repo oci.Repo) iter.Seq2[digest.Digest, error] {
	return s.ManifestsAfter(repo, "")
}

// ManifestsAfter is like AllManifests, and yields the same errors, but starts after the given digest.
func (s *State) ManifestsAfter(repo oci.Repo, after digest.Digest) iter.Seq2[digest.Digest, error] {
	return paginate(after, func(after digest.Digest) ([]digest.Digest, digest.Digest, error) {
		page, more, err := s.Manifests(repo, after, iteratorPage)
		return page, lastIfMore(page, more), err
	})
}

// paginate turns a paged query into an iterator. readPage returns the page that follows a cursor, and the cursor for
// the next page, which is empty after the last page.
func paginate[T any, Cursor ~string](start Cursor, readPage func(Cursor) ([]T, Cursor, error)) iter.Seq2[T, error] {
	return func(yield func(T, error) bool) {
		cursor := start

		for {
			page, next, err := readPage(cursor)
			if err != nil {
				var zero T
				yield(zero, err)
				return
			}

			for _, item := range page {
				if !yield(item, nil) {
					return
				}
			}

			if next == "" {
				return
			}
			cursor = next
		}
	}
}

// queryPages is like paginate, but runs each call of readPage in a read transaction of its own.
func (s *State) queryPages[T any](
	start string, readPage func(tx *bolt.Tx, from string) ([]T, string, error),
) iter.Seq2[T, error] {
	return paginate(start, func(from string) (items []T, next string, err error) {
		err = s.applier.view(func(tx *bolt.Tx) (err error) {
			items, next, err = readPage(tx, from)
			return err
		})
		return items, next, err
	})
}

// lastIfMore returns the last item of a page if another page follows, and otherwise the zero value.
func lastIfMore[T any](page []T, more bool) T {
	if !more || len(page) == 0 {
		var zero T
		return zero
	}

	return page[len(page)-1]
}
