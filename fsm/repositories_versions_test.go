package fsm

import (
	"path/filepath"
	"testing"
)

func TestContentVersionChangesWithItsRepository(t *testing.T) {
	s := openForSweeps(t)
	d := push(t, s, "app", []int{1}, "", "v1")

	var last ContentVersion
	wantChange := func(after string, want bool) {
		t.Helper()
		version, err := s.ContentVersion("app")
		if err != nil || (version != last) != want {
			t.Errorf("ContentVersion after %s = %v, %v (previously %v); want it changed: %v", after, version, err, last, want)
		}
		last = version
	}
	wantChange("the first push", true)

	push(t, s, "other", []int{1}, "", "v1")
	must(t, s, Renew{Uses: []Use{{Repo: "app", Digest: d}}})
	wantChange("a use, and a push elsewhere", false)

	push(t, s, "app", []int{2}, d)
	wantChange("an attachment", true)

	push(t, s, "app", []int{1}, "", "v2")
	wantChange("a new tag", true)

	_, snapshot := snapshotOf(t, s)
	leader := open(t, filepath.Join(t.TempDir(), "leader"))
	if err := install(leader, snapshot); err != nil {
		t.Fatal(err)
	}
	push(t, leader, "app", []int{3}, "", "v3")

	_, snapshot = snapshotOf(t, leader)
	if err := install(s, snapshot); err != nil {
		t.Fatal(err)
	}
	wantChange("a snapshot", true)
}

func TestImageStampChangesWithTagsAndAttachments(t *testing.T) {
	s := openForSweeps(t)
	d := push(t, s, "app", []int{1}, "", "v1")

	var last uint64
	wantChange := func(after string, want bool) {
		t.Helper()
		stamp, err := s.ImageStamp("app", d)
		if err != nil || (stamp != last) != want {
			t.Errorf("ImageStamp after %s = %d, %v (previously %d); want it changed: %v", after, stamp, err, last, want)
		}
		last = stamp
	}
	wantChange("the first push", false)

	referrer := push(t, s, "app", []int{2}, d)
	wantChange("a referrer", true)

	push(t, s, "app", []int{1, 3}, "", "v2")
	wantChange("another image", false)

	push(t, s, "app", []int{1}, "", "latest")
	wantChange("a second tag", true)

	push(t, s, "app", []int{1, 3}, "", "latest")
	wantChange("the move of that tag", true)

	for _, blob := range []int{4, 5} {
		push(t, s, "app", []int{blob}, "", attachedTag(hashOf(d), ".att"))
		wantChange("a push to an attachment tag", true)
	}

	must(t, s, DeleteManifest{Repo: "app", Digest: referrer})
	wantChange("a deletion", true)
}
