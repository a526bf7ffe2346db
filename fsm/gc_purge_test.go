package fsm

import (
	"errors"
	"path/filepath"
	"slices"
	"testing"

	"github.com/opencontainers/go-digest"

	"pier/internal/oci"
)

// sweepAll repeats a sweep until it removes nothing, as the admin API does.
func sweepAll(t *testing.T, s *Machine, sweep Sweep) {
	t.Helper()
	for {
		sweep.Before = s.AppliedIndex() + 1
		answer, err := do(t, s, firstBatch(sweep))
		repoIsGone := errors.Is(err, ErrNameUnknown) // A repository is removed once it is empty.
		if err != nil && !repoIsGone {
			t.Fatalf("sweep %+v: got %v, want success or ErrNameUnknown", sweep, err)
		}
		if repoIsGone || answer.(SweepBatchResult).Swept.Removed == 0 {
			checkConsistent(t, s)
			return
		}
	}
}

func TestPurgeRemovesWhatOnlyThatImageReferenced(t *testing.T) {
	removals := map[string]func(*testing.T, *Machine, digest.Digest){
		"purge": func(t *testing.T, s *Machine, d digest.Digest) {
			must(t, s, Purge{Repo: "a", Digest: d})
			sweepAll(t, s, Sweep{Repo: "a", Revoked: true})
		},
		"purge from the trash": func(t *testing.T, s *Machine, d digest.Digest) {
			must(t, s, DeleteManifest{Repo: "a", Digest: d})
			must(t, s, Purge{Repo: "a", Digest: d})
			sweepAll(t, s, Sweep{Repo: "a", Revoked: true})
		},
		"a purge that the leader finishes": func(t *testing.T, s *Machine, d digest.Digest) {
			must(t, s, Purge{Repo: "a", Digest: d})
			must(t, s, Renew{Uses: []Use{{Repo: "a", Digest: blobDigest(1), Blob: true}}})
			passHours(t, s, 2)
		},
		"a deleted tag": func(t *testing.T, s *Machine, _ digest.Digest) {
			must(t, s, DeleteTags{Repo: "a", Tags: []TagAt{{Tag: "leak"}}})
			sweepAll(t, s, Sweep{Repo: "a", Trash: true})
		},
		"a deleted manifest": func(t *testing.T, s *Machine, d digest.Digest) {
			must(t, s, DeleteManifest{Repo: "a", Digest: d})
			sweepAll(t, s, Sweep{Trash: true})
		},
	}

	for name, remove := range removals {
		t.Run(name, func(t *testing.T) {
			s := open(t, filepath.Join(t.TempDir(), "s"))
			push(t, s, "a", []int{0}, "", "other")
			leak := push(t, s, "a", []int{0, 1}, "", "leak")
			push(t, s, "a", []int{2}, leak)
			push(t, s, "a", []int{3}, "", attachedTag(hashOf(leak), ".att"))
			push(t, s, "a", []int{4}, "")                                   // deployed by digest
			must(t, s, LinkBlob{Repo: "a", Digest: blobDigest(5), Size: 1}) // a push under way

			remove(t, s, leak)
			if got := blobs(t, s, "a"); !slices.Equal(got, []int{0, 4, 5}) {
				t.Errorf("remaining blobs = %v, want [0 4 5]", got)
			}
			if info, _ := s.RepoInfo("a"); info.Manifests != 2 || info.Tags != 1 {
				t.Errorf("repository = %+v, want 2 manifests and 1 tag", info)
			}
			if left, _, _ := s.Trash("a", "", 10); len(left) > 0 {
				t.Errorf("the trash has %v, want it empty", left)
			}
		})
	}
}

func TestPurgedTagCanBeRestoredToItsPreviousImage(t *testing.T) {
	s := open(t, filepath.Join(t.TempDir(), "s"))
	good := push(t, s, "a", []int{0}, "", "latest")
	leak := push(t, s, "a", []int{1}, "", "latest")

	must(t, s, Hold{Hours: 1, Backup: "b"})
	if _, err := do(t, s, Purge{Repo: "a", Digest: leak}); !errors.Is(err, ErrHeld) {
		t.Errorf("purge during a backup = %v, want ErrHeld", err)
	}

	must(t, s, Hold{Backup: "b"})
	must(t, s, Purge{Repo: "a", Digest: leak})
	sweepAll(t, s, Sweep{Repo: "a", Revoked: true})
	if left, _, _ := s.Trash("a", "", 10); len(left) != 1 || left[0].Digest != good {
		t.Errorf("the trash has %v, want only the tag's previous image", left)
	}
	if _, err := do(t, s, RestoreManifest{Repo: "a", Digest: leak}); !errors.Is(err, ErrManifestUnknown) {
		t.Errorf("restoring the purged image = %v, want ErrManifestUnknown", err)
	}

	must(t, s, RestoreManifest{Repo: "a", Digest: good, Tags: []oci.Tag{"latest"}})
	checkConsistent(t, s)
}

func TestEmptyingTheTrashRemovesOnlyDeletedRepositoriesOfThatName(t *testing.T) {
	s := open(t, filepath.Join(t.TempDir(), "s"))
	for i, name := range []oci.Repo{"a", "a", "b"} {
		push(t, s, name, []int{i}, "", "t")
		must(t, s, DeleteRepository{Repo: name})
	}
	sweepAll(t, s, Sweep{Repo: "a", Trash: true})
	left, _, _ := s.DeletedRepositories("**", "", 10, func(oci.Repo) bool { return true })
	if counts, _ := s.Counts(); len(left) != 1 || left[0].Repo != "b" || counts.Blobs != 1 {
		t.Errorf("the deleted repositories %v and %d blobs are left, want only b and 1 blob", left, counts.Blobs)
	}
}

func TestEmptyTrashKeepsSignaturesOfOtherImages(t *testing.T) {
	s := open(t, filepath.Join(t.TempDir(), "s"))
	signed := push(t, s, "a", []int{0}, "", "t")
	signature := push(t, s, "a", []int{1}, signed)
	must(t, s, index("a", oci.TypeOCIManifest, []digest.Digest{signature}, "list"))
	must(t, s, DeleteTags{Repo: "a", Tags: []TagAt{{Tag: "list"}}})
	sweepAll(t, s, Sweep{Repo: "a", Trash: true})
	if got := referrersOf(t, s, "a", signed); len(got) != 1 {
		t.Errorf("the referrers are %v, want the signature", got)
	}
}
