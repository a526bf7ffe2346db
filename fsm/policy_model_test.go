package fsm

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"pier/internal/pattern"
)

func anyOf[T any](random *rand.Rand, choices ...T) T { return choices[random.IntN(len(choices))] }

// After any sequence of edits, the policies of a nested namespace never loosen the rules of the namespaces around it.
func TestNestedNamespacePoliciesNeverLoosenOuterRules(t *testing.T) {
	const repo = "a/b/c"
	random := rand.New(rand.NewPCG(3, 4))
	layers := []pattern.Namespace{"", "a", "a/b"}
	s := open(t, filepath.Join(t.TempDir(), "s"))

	for i := range 200 {
		policy := Policy{
			Pattern:   anyOf(random, PatternsOf(repo)...),
			Undo:      anyOf[uint32](random, 0, 1, 100, 1000),
			Immutable: anyOf(random, nil, pattern.NewTagList("v*"), pattern.NewTagList("r*")),
			Signers:   anyOf(random, nil, []string{"x"}, []string{"y"}),
			Quota:     1 << 30,

			KeepUntagged: anyOf[uint32](random, 0, 0, 1, 500, KeepForever),
		}
		edit := EditPolicy{Put: PutPolicy{Policy: policy}, Namespace: anyOf(random, layers...), Remove: i%3 == 0}

		_, err := do(t, s, edit)
		if !edit.Remove && (err == nil) != edit.Namespace.Contains(policy.Pattern) {
			t.Fatalf("edit %+v returned %v, want success exactly if the pattern is within the namespace", edit, err)
		}

		if i%20 == 0 {
			push(t, s, repo, []int{i}, "")
			checkConsistent(t, s)
		}

		matching, matchErr := s.MatchingPolicies(repo)
		applied, rules, err := s.PoliciesOf(repo)
		if err := errors.Join(matchErr, err); err != nil {
			t.Fatal(err)
		}

		enforced := slices.Concat(rules.Immutable.Terms(), SignerRuleOf(applied).Signers)
		isLost := func(entry string) bool { return !slices.Contains(enforced, entry) }

		for _, layer := range layers {
			want := Safeguards(matching, func(other pattern.Namespace) bool { return other.Includes(layer) })
			isShorter := rules.undo() < want.undo() || rules.KeepUntagged < want.KeepUntagged
			if isShorter || slices.ContainsFunc(slices.Concat(want.Immutable.Terms(), want.Signers), isLost) {
				t.Fatalf("effective rules = %+v, want them at least as strict as the rules %+v of the namespace %q",
					rules, want, layer)
			}
		}
	}
}

func TestPolicyLimitsAlsoApplyToNestedNamespaces(t *testing.T) {
	s := open(t, filepath.Join(t.TempDir(), "s"))
	edit := func(i int, immutable ...string) EditPolicy {
		nested := pattern.Namespace(fmt.Sprint("a/", i))
		policy := Policy{Pattern: string(nested.Pattern()), Immutable: pattern.NewTagList(immutable...)}
		return EditPolicy{Put: PutPolicy{Policy: policy}, Namespace: nested, CountWithin: "a"}
	}

	for i := range MaxNamespacePolicies {
		must(t, s, edit(i, "v*"))
	}
	must(t, s, edit(0, "r*"))

	tooLarge := edit(0, slices.Repeat([]string{strings.Repeat("v", 100)}, 100)...)
	for _, cmd := range []EditPolicy{edit(MaxNamespacePolicies, "v*"), tooLarge} {
		if _, err := do(t, s, cmd); !errors.Is(err, ErrPolicyLimit) {
			t.Errorf("storing a policy beyond the limits in the namespace %s = %v, want ErrPolicyLimit", cmd.Namespace, err)
		}
	}
}

// A policy that uses only the fields of version 0.1.0 must be encoded as in that version. Newer fields are appended as
// a suffix, whose encoding must not change either.
func TestPolicyRecordEncodingIsStable(t *testing.T) {
	policy := PolicyUse{Pattern: "a/**", KeepLast: 1, Used: 2}
	plain, err := encode(&policy)
	if err != nil {
		t.Fatal(err)
	}

	extended := policy
	extended.Namespace = "a"
	extended.Retention = []RetentionRule{{Tags: pattern.NewTagList("p*"), KeepLast: 1, KeepVersions: 2, KeepUsed: 3}}

	for suffix, record := range map[string]PolicyUse{
		"": policy,
		"\x92\xa1a\x91\x95\x91\xa2p*\x01\x02\xce\x00\x00\x00\x03\xc0": extended,
	} {
		if got, err := encodePolicy(record); err != nil || string(got) != string(plain)+suffix {
			t.Errorf("%+v is stored as %q, %v; want %q", record, got, err, string(plain)+suffix)
		}
	}
}
