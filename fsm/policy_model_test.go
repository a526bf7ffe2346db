package fsm

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/opencontainers/go-digest"

	"pier/internal/oci"
	"pier/internal/pattern"
)

func anyOf[T any](random *rand.Rand, choices ...T) T { return choices[random.IntN(len(choices))] }

// keptTags returns the tags that a policy keeps. Each tag has its own image, and the newest comes first.
func keptTags(policy Policy, names []string) []string {
	var tags []TagAt
	for _, name := range names {
		tags = append(tags, TagAt{Tag: oci.Tag(name), Digest: digest.FromString(name)})
	}

	var kept []string
	retention := newRetention(policy, tags)
	for _, tag := range tags {
		if keep, _ := retention.Keeps(TagInfo{Tag: tag.Tag, Move: Move{Digest: tag.Digest}}); keep {
			kept = append(kept, string(tag.Tag))
		}
	}
	return kept
}

// In the model, each rule runs alone on a repository that has only the tags that the rule selects.
func TestScopedRetentionMatchesModel(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	tags := strings.Fields("pr-1 pr-2 pr-10 pr-11 main-1 main-2 prod v1.0 v1.1 v2.0 v3.0-next.1")

	for range 500 {
		random.Shuffle(len(tags), func(i, j int) { tags[i], tags[j] = tags[j], tags[i] })

		policy := Policy{KeepLast: anyOf(random, 0, 0, 2)}
		for range random.IntN(4) {
			policy.Retention = append(policy.Retention, RetentionRule{
				Tags:         strings.Fields(anyOf(random, "pr-*", "pr-1*", "v*", "v1.* main-*", "*1")),
				KeepLast:     anyOf(random, 1, 2),
				KeepVersions: anyOf(random, 0, 1),
			})
		}

		var selected, kept []string
		for _, rule := range policy.RetentionRules() {
			own := slices.DeleteFunc(slices.Clone(tags), func(tag string) bool { return !matchesTag(rule.Tags, oci.Tag(tag)) })
			selected = append(selected, own...)
			kept = append(kept, keptTags(rule.asPolicy(), own)...)
		}

		want := slices.DeleteFunc(slices.Clone(tags), func(tag string) bool {
			return slices.Contains(selected, tag) && !slices.Contains(kept, tag)
		})
		if got := keptTags(policy, tags); !slices.Equal(got, want) {
			t.Fatalf("%+v keeps %v of %v, want %v", policy, got, tags, want)
		}
	}
}

// After any sequence of changes, the effective rules are at least as strict as each layer with those around it.
func TestInnerLayersNeverLoosen(t *testing.T) {
	const repo = "a/b/c"
	random := rand.New(rand.NewPCG(3, 4))
	layers := []pattern.Namespace{"", "a", "a/b"}
	s := open(t, filepath.Join(t.TempDir(), "s"))

	for i := range 200 {
		policy := Policy{
			Pattern:   anyOf(random, PatternsOf(repo)...),
			Undo:      anyOf[uint32](random, 0, 1, 100, 1000),
			Immutable: anyOf(random, nil, []string{"v*"}, []string{"r*"}),
			Signers:   anyOf(random, nil, []string{"x"}, []string{"y"}),
			Quota:     1 << 30,
		}
		edit := EditPolicy{Put: PutPolicy{Policy: policy}, Namespace: anyOf(random, layers...), Remove: i%3 == 0}

		_, err := do(t, s, edit.Command())
		if !edit.Remove && (err == nil) != edit.Namespace.Contains(policy.Pattern) {
			t.Fatalf("%+v: %v", edit, err)
		}

		if i%20 == 0 {
			push(t, s, repo, []int{i}, "")
			checkWhole(t, s)
		}

		matching, matchErr := s.MatchingPolicies(repo)
		applied, rules, err := s.PoliciesOf(repo)
		if err := errors.Join(matchErr, err); err != nil {
			t.Fatal(err)
		}

		enforced := slices.Concat(rules.Immutable, SignerRuleOf(applied).Signers)
		isLost := func(entry string) bool { return !slices.Contains(enforced, entry) }

		for _, layer := range layers {
			want := Safeguards(matching, func(other pattern.Namespace) bool { return other.Includes(layer) })
			if rules.undo() < want.undo() || slices.ContainsFunc(slices.Concat(want.Immutable, want.Signers), isLost) {
				t.Fatalf("the rules %+v are looser than %+v of the layer %q", rules, want, layer)
			}
		}
	}
}

func TestNestingEvadesNoPolicyLimit(t *testing.T) {
	s := open(t, filepath.Join(t.TempDir(), "s"))
	edit := func(i int, immutable ...string) EditPolicy {
		nested := pattern.Namespace(fmt.Sprint("a/", i))
		policy := Policy{Pattern: string(nested.Pattern()), Immutable: immutable}
		return EditPolicy{Put: PutPolicy{Policy: policy}, Namespace: nested, CountWithin: "a"}
	}

	for i := range maxNamespacePolicies {
		must(t, s, edit(i, "v*"))
	}
	must(t, s, edit(0, "r*"))

	tooLarge := edit(0, slices.Repeat([]string{strings.Repeat("v", 100)}, 100)...)
	for _, cmd := range []EditPolicy{edit(maxNamespacePolicies, "v*"), tooLarge} {
		if _, err := do(t, s, cmd); !errors.Is(err, ErrPolicyLimit) {
			t.Errorf("%s: got %v, want ErrPolicyLimit", cmd.Namespace, err)
		}
	}
}

// A policy that version 0.1.0 can express must keep its bytes, and the extension must keep its format too.
func TestPolicyRecordBytes(t *testing.T) {
	policy := PolicyUse{Policy: Policy{Pattern: "a/**", KeepLast: 1}, Used: 2}
	plain, err := encode(&policy)
	if err != nil {
		t.Fatal(err)
	}

	extended := policy
	extended.Namespace = "a"
	extended.Retention = []RetentionRule{{Tags: []string{"p*"}, KeepLast: 1, KeepVersions: 2, KeepUsed: 3}}

	for suffix, record := range map[string]PolicyUse{
		"": policy,
		"\x92\xa1a\x91\x95\x91\xa2p*\x01\x02\xce\x00\x00\x00\x03\xc0": extended,
	} {
		if got, err := encodePolicy(record); err != nil || string(got) != string(plain)+suffix {
			t.Errorf("%+v is stored as %q, %v", record, got, err)
		}
	}
}
