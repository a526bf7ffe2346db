package fsm

import (
	"errors"
	"path/filepath"
	"strings"
	"testing"

	"pier/internal/oci"
)

// wantTexts checks a repository's description and README.
func wantTexts(t *testing.T, s *Machine, repo oci.Repo, description, readme string) {
	t.Helper()

	info, infoErr := s.RepoInfo(repo)
	stored, readmeErr := s.Readme(repo)
	if err := errors.Join(infoErr, readmeErr); err != nil {
		t.Fatal(err)
	}

	if info.Description != description || stored != readme || info.HasReadme != (readme != "") {
		t.Errorf("repository = %+v with the README %.20q, want the description %q and the README %.20q",
			info, stored, description, readme)
	}
	checkConsistent(t, s)
}

func TestDescriptionsFollowTheirRepository(t *testing.T) {
	s := open(t, filepath.Join(t.TempDir(), "state.db"))
	long := strings.Repeat("x", MaxReadme)

	push(t, s, "a", []int{1}, "", "1")
	must(t, s, DescribeRepository{Repo: "a", Description: new("The shop"), Readme: &long})
	must(t, s, RenameRepository{Repo: "a", To: "b"})
	wantTexts(t, s, "b", "The shop", long)

	must(t, s, DeleteRepository{Repo: "b"})
	successor := push(t, s, "b", []int{2}, "", "1")
	wantTexts(t, s, "b", "", "")

	must(t, s, RestoreRepository{Repo: "b", As: "c"})
	wantTexts(t, s, "c", "The shop", long)

	must(t, s, DescribeRepository{Repo: "c", Readme: new("short")})
	wantTexts(t, s, "c", "The shop", "short")
	must(t, s, DescribeRepository{Repo: "c", Description: new("")})
	wantTexts(t, s, "c", "", "short")

	must(t, s, DescribeRepository{Repo: "b", Description: new("Another shop"), Readme: &long})
	must(t, s, Purge{Repo: "b", Digest: successor})
	must(t, s, DeleteRepository{Repo: "c"})
	sweepAll(t, s, Sweep{Trash: true})

	for k := range content(t, s) {
		if strings.Contains(k, string(tableDescriptions)) {
			t.Errorf("the description key %q remains after its repository was removed, want it deleted", k)
		}
	}
}

func TestInvalidDescriptionsAreRefusedAndChangeNothing(t *testing.T) {
	s := open(t, filepath.Join(t.TempDir(), "state.db"))
	push(t, s, "a", []int{1}, "", "1")

	for cmd, want := range map[DescribeRepository]error{
		{Repo: "b", Description: new("x")}:                                 ErrNameUnknown,
		{Repo: "a", Description: new("x"), Readme: new(string(largeMark))}: ErrCommandInvalid,
		{Repo: "a", Readme: new(strings.Repeat("x", MaxReadme+1))}:         ErrCommandInvalid,
	} {
		if _, err := do(t, s, cmd); !errors.Is(err, want) {
			t.Errorf("DescribeRepository = %v, want %v", err, want)
		}
	}
	wantTexts(t, s, "a", "", "")
}
