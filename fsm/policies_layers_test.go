package fsm

import (
	"errors"
	"fmt"
	"path/filepath"
	"testing"

	"pier/internal/oci"
	"pier/internal/pattern"
)

func TestEachGateKeepsItsScanAge(t *testing.T) {
	const week = DefaultMaxScanAge
	gate := func(repositories string, age uint32) Policy {
		scan := ScanPolicy{Gate: ScanGate{Tags: pattern.NewTagList("v*"), FailOn: "high"}, MaxAge: age}
		return Policy{Pattern: repositories, Scan: scan}
	}
	onlyAge := func(repositories string, age uint32) Policy {
		return Policy{Pattern: repositories, Scan: ScanPolicy{MaxAge: age}}
	}

	for _, test := range []struct {
		broad, narrow      Policy
		want, beforeLevel6 []uint32 // the most specific gate comes first
	}{
		{gate("**", 1), gate("a/**", 500), []uint32{500, 1}, []uint32{500}},
		{gate("**", 500), gate("a/**", 1), []uint32{1, 500}, []uint32{1}},
		{gate("**", 1), gate("a/**", 0), []uint32{1, 1}, []uint32{1}},
		{gate("**", 1), onlyAge("a/**", 500), []uint32{1}, []uint32{500}},
		{gate("**", 0), onlyAge("a/**", 500), []uint32{week}, []uint32{500}},
		{gate("**", 500), onlyAge("a/**", 1), []uint32{1}, []uint32{1}},
		{onlyAge("**", 1), gate("a/**", 0), []uint32{1}, []uint32{1}},
		{onlyAge("**", 1), gate("a/**", 500), []uint32{500}, []uint32{500}},
		{onlyAge("**", 500), gate("a/**", 0), []uint32{week}, []uint32{500}},
	} {
		s := openAtLevel(t, filepath.Join(t.TempDir(), "s"), levelUntagged)
		must(t, s, setPolicy(test.broad).Command())
		must(t, s, setPolicy(test.narrow).Command())

		for _, want := range [][]uint32{test.beforeLevel6, test.want} {
			gates, err := s.ScanGates("a/b")
			succeed(t, err)

			var ages []uint32
			for _, gate := range gates {
				ages = append(ages, gate.MaxAge)
			}
			if fmt.Sprint(ages) != fmt.Sprint(want) {
				t.Errorf("at level %d, the gates of %+v and %+v have the ages %v, want %v",
					s.Level(), test.narrow.Scan, test.broad.Scan, ages, want)
			}

			must(t, s, Finalize{To: levelLeases})
		}
	}
}

func TestExceptionTakesRepositoriesOutOfItsOwnPolicyOnly(t *testing.T) {
	s := open(t, filepath.Join(t.TempDir(), "s"))
	push(t, s, "dev/app", []int{1}, "", "v1")
	push(t, s, "prod/app", []int{2}, "", "v1")

	broad := Policy{Pattern: "**", Immutable: pattern.NewTagList("v*"), Quota: 1 << 30}
	must(t, s, setPolicy(broad))
	must(t, s, setPolicy(Policy{Pattern: "dev/**", Immutable: pattern.NewTagList("stable")}))

	check := func(repo oci.Repo, wantImmutable string) (used int64) {
		t.Helper()
		checkConsistent(t, s)

		_, rules, err := s.PoliciesOf(repo)
		if err != nil || rules.Immutable.String() != wantImmutable {
			t.Errorf("the immutable tags of %s = %q, %v; want %q", repo, rules.Immutable, err, wantImmutable)
		}

		all, err := s.Policies()
		succeed(t, err)
		return all[0].Used
	}
	usedByBoth := check("dev/app", "stable v*")

	must(t, s, setPolicy(Policy{Pattern: "**", Except: []string{"dev/**"}}))
	usedByOne := check("prod/app", "v*")
	push(t, s, "dev/app", []int{3}, "", "v1")

	if used := check("dev/app", "stable"); used != usedByOne || used >= usedByBoth {
		t.Errorf("the quota's usage went from %d to %d and %d, want it to leave dev/app out", usedByBoth, usedByOne, used)
	}

	must(t, s, EditPolicy{Put: PutPolicy{Policy: Policy{Pattern: "**"}, Unset: []string{"except"}}})
	if used := check("dev/app", "stable v*"); used <= usedByBoth {
		t.Errorf("without the exception, the quota's usage = %d, want more than %d", used, usedByBoth)
	}

	for _, exception := range []string{"dev/**", "**", "dev", "prod/app", "dev/*", "dev/App"} {
		_, err := do(t, s, setPolicy(Policy{Pattern: "dev/**", Except: []string{exception}}))
		if !errors.Is(err, ErrPolicyInvalid) {
			t.Errorf("giving dev/** the exception %s = %v, want ErrPolicyInvalid", exception, err)
		}
	}
}

func TestExceptionsAndBatchesNeedLevel6(t *testing.T) {
	for _, cmd := range []Command{
		setPolicy(Policy{Pattern: "**", Except: []string{"a"}}),
		EditScanPolicy{Edit: EditPolicy{Put: PutPolicy{Unset: []string{"except"}}}},
		NewEditPolicies(),
	} {
		if level := LevelOf(cmd); level != levelLeases {
			t.Errorf("the level of %+v = %d, want 6", cmd, level)
		}
	}
}

func TestEditPoliciesChangesAllOrNothing(t *testing.T) {
	s := open(t, filepath.Join(t.TempDir(), "s"))
	edit := func(i int, remove bool) EditPolicy {
		policy := Policy{Pattern: fmt.Sprint("a/", i), KeepLast: 1}
		return EditPolicy{Put: PutPolicy{Policy: policy}, Remove: remove, Namespace: "a", CountWithin: "a"}
	}

	var full []EditPolicy
	for i := range MaxNamespacePolicies {
		full = append(full, edit(i, false))
	}
	oneMore := edit(MaxNamespacePolicies, false)

	badRecord := NewEditPolicies(edit(0, false))
	badRecord.Records = []AuditRecord{{}}

	for _, step := range []struct {
		cmd   EditPolicies
		want  error
		count int
	}{
		{NewEditPolicies(edit(0, false), edit(1, true)), ErrPolicyUnknown, 0},
		{NewEditPolicies(edit(0, false), edit(0, false)), ErrCommandInvalid, 0},
		{badRecord, ErrCommandInvalid, 0},
		{NewEditPolicies(append(full, oneMore)...), ErrPolicyLimit, 0},
		{NewEditPolicies(make([]EditPolicy, MaxPolicyEdits+1)...), ErrPolicyLimit, 0},
		{NewEditPolicies(full...), nil, MaxNamespacePolicies},
		{NewEditPolicies(oneMore, edit(0, true)), nil, MaxNamespacePolicies},
	} {
		_, err := do(t, s, step.cmd)
		all, _ := s.Policies()
		if !errors.Is(err, step.want) || len(all) != step.count {
			t.Errorf("%d edits = %v, and leave %d policies; want %v and %d",
				len(step.cmd.Edits), err, len(all), step.want, step.count)
		}
	}
}
