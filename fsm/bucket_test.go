package fsm

import (
	"errors"
	"path/filepath"
	"strings"
	"testing"

	"github.com/opencontainers/go-digest"

	"pier/internal/model"
)

// openWithBucket returns a state with an active bucket and one blob, and a finished upload of that blob.
func openWithBucket(t *testing.T) (*Machine, StoreObjects) {
	s := open(t, filepath.Join(t.TempDir(), "s"))
	must(t, s, ChangeBucket{Bucket: Bucket{ID: "id", Mode: model.BucketActive}})
	must(t, s, LinkBlob{Repo: "a", Digest: blobDigest(0), Size: 1})

	object := Object{Key: model.NewObjectKey(blobDigest(0)), Size: 1}
	return s, StoreObjects{Uploads: []Uploaded{{Object: object, Began: s.AppliedIndex()}}}
}

// In whichever order the commands arrive, a stored object isn't retired, and a retired one isn't stored (rule 2 of the
// bucket design).
func TestKeyIsNeverBothStoredAndDeletable(t *testing.T) {
	for order, want := range map[string]model.ObjectStatus{
		"store store":         model.ObjectStored,
		"store retire":        model.ObjectStored,
		"store suspect store": model.ObjectSuspect,
		"retire store":        model.NoObject,
		"retire forget store": model.NoObject,
	} {
		s, store := openWithBucket(t)
		object := store.Uploads[0].Object
		commands := map[string]Command{
			"store":   store,
			"suspect": SuspectObjects{Keys: []model.ObjectKey{object.Key}},
			"retire":  RetireObjects{Objects: []Object{object}},
			"forget":  ForgetObjects{Keys: []model.ObjectKey{object.Key}},
		}

		for name := range strings.FieldsSeq(order) {
			must(t, s, commands[name])
		}

		if _, got, err := s.Object(blobDigest(0)); err != nil || got.Status != want {
			t.Errorf("object after %s = %+v, %v; want the status %v", order, got, err, want)
		}
		checkConsistent(t, s)
	}
}

// A push must not rely on an object that became suspect after the push counted its replicas (rule 4 of the bucket
// design).
func TestPushIsRefusedIfItsBucketObjectBecameSuspect(t *testing.T) {
	s, store := openWithBucket(t)
	must(t, s, store)

	put := image("a", []digest.Digest{blobDigest(0)}, "", "x")
	put.Counted = s.AppliedIndex()
	must(t, s, SuspectObjects{Keys: []model.ObjectKey{store.Uploads[0].Object.Key}})

	if _, err := do(t, s, put); !errors.Is(err, ErrBlobReplaced) {
		t.Errorf("push that counted a suspect object = %v, want ErrBlobReplaced", err)
	}
}

// A retired object may be deleted only after the retirement period and a later snapshot (rule 5 of the bucket design).
func TestObjectIsDueOnlyAfterAWeekAndASnapshot(t *testing.T) {
	s, store := openWithBucket(t)
	must(t, s, store)
	must(t, s, DeleteBlob{Repo: "a", Digest: blobDigest(0)})

	isDue := func(hours uint32, snapshot uint64) bool {
		now, _ := s.BucketProgress()
		now.Hour += hours
		now.Snapshot.Index = snapshot

		for _, err := range s.DueObjects(now) {
			return err == nil
		}
		return false
	}

	retired := s.AppliedIndex()
	if isDue(retirementHours, retired) || isDue(retirementHours+1, retired-1) || !isDue(retirementHours+1, retired) {
		t.Error("the object is due at the wrong time, want it due only after both the retirement period and a snapshot")
	}
}
