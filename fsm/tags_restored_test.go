package fsm

import (
	"path/filepath"
	"testing"

	"github.com/opencontainers/go-digest"

	"pier/internal/oci"
)

// Each case starts with the tag t on the second of two images, and says whether the tag that it names counts as
// restored at level 5 and at level 6.
func TestEachWayOfRestoringATagIsRecorded(t *testing.T) {
	older, current := image("a", []digest.Digest{blobDigest(0)}, ""), image("a", []digest.Digest{blobDigest(1)}, "")
	point := func(to PutManifest, tag oci.Tag) RestoreManifest {
		return RestoreManifest{Repo: "a", Digest: to.Digest, Tags: []oci.Tag{tag}, Replace: true}
	}
	pushAs := func(put PutManifest, tag oci.Tag) PutManifest {
		put.Tags = []oci.Tag{tag}
		return put
	}

	untag := DeleteTags{Repo: "a", Tags: []TagAt{{Tag: "t"}}}
	undelete := UndeleteTags{Repo: "a", Tags: []TagAt{{Tag: "t", Digest: current.Digest}}}
	deleteImage := DeleteManifest{Repo: "a", Digest: current.Digest}
	deleteRepo, restoreRepo := DeleteRepository{Repo: "a"}, RestoreRepository{Repo: "a", As: "a"}

	renamed := point(current, "new")
	renamed.Pushed = 1
	rollback := point(older, "t")
	rollback.Rollback = true
	imported := pushAs(older, "new")
	imported.Pushed = 1
	fromBackup := imported
	fromBackup.Restored = true

	for name, test := range map[string]struct {
		commands      []Command
		tag           oci.Tag
		before, after bool
	}{
		"a tag":                       {[]Command{untag, undelete}, "t", true, true},
		"a tag, and then a push":      {[]Command{untag, undelete, pushAs(current, "t")}, "t", true, true},
		"a tag, and then a move":      {[]Command{untag, undelete, pushAs(older, "t")}, "t", false, false},
		"a tag under a new name":      {[]Command{untag, renamed}, "new", false, true},
		"an image":                    {[]Command{deleteImage, point(current, "t")}, "t", true, true},
		"an image under a new name":   {[]Command{deleteImage, point(current, "new")}, "new", false, true},
		"a repository":                {[]Command{deleteRepo, restoreRepo}, "t", true, true},
		"a repository, and a push":    {[]Command{deleteRepo, restoreRepo, pushAs(current, "t")}, "t", true, true},
		"a repository, and a new tag": {[]Command{deleteRepo, restoreRepo, pushAs(older, "new")}, "new", true, false},
		"a rollback":                  {[]Command{rollback}, "t", false, true},
		"a backup":                    {[]Command{fromBackup}, "new", false, true},
		"an import":                   {[]Command{imported}, "new", false, false},
		"a move":                      {[]Command{point(older, "t")}, "t", false, false},
		"a new tag":                   {[]Command{untag, point(current, "new")}, "new", false, false},
	} {
		for level, want := range map[int]bool{levelUntagged: test.before, levelLeases: test.after} {
			if LevelOf(test.commands[0]) > level {
				continue
			}

			s := openAtLevel(t, filepath.Join(t.TempDir(), "s"), level)
			passHours(t, s, 1)
			push(t, s, "a", []int{0}, "", "t")
			push(t, s, "a", []int{1}, "", "t")
			for _, cmd := range test.commands {
				must(t, s, cmd)
			}
			passHours(t, s, 3)

			info, err := s.StatTag("a", test.tag)
			succeed(t, err)
			if info.IsRestored != want || (want && info.SinceRestore != 2) {
				t.Errorf("%s at level %d: restored = %t, %d hours ago; want %t, and 2 hours if so",
					name, level, info.IsRestored, info.SinceRestore, want)
			}
		}
	}
}
