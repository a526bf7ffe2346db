package images_test

import (
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"testing"

	"pier/fsm"
	"pier/images"
	"pier/images/retention"
	"pier/internal/oci"
	"pier/internal/pattern"
	"pier/test/kit/image"
	"pier/test/kit/tier"
)

// Adding a policy never weakens a protection, not even with an exception, which concerns only that policy. At level 5
// it does so in every way, which shows that the test can notice each of them.
func TestAddingAPolicyNeverWeakensAProtection(t *testing.T) {
	for kind, example := range findWeakenings(t, fsm.Level) {
		t.Errorf("adding a policy %s: %s", kind, example)
	}

	got := slices.Sorted(maps.Keys(findWeakenings(t, 5)))
	want := []string{admitsImage, deletesTag, admitsTag, opensGate, unlocksTag}
	if slices.Sort(want); !slices.Equal(got, want) {
		t.Errorf("at level 5, adding a policy %q, want %q", got, want)
	}
}

// These are the ways in which a protection can become weaker.
const (
	unlocksTag  = "unlocks a tag"
	admitsImage = "admits an unsigned image"
	admitsTag   = "frees a signed tag"
	opensGate   = "opens a gate"
	deletesTag  = "deletes a tag that keep-tags had kept"
)

const protectedRepo = "a/b/c"

var protectedTags = []oci.Tag{"v1", "v2", "r1", "r2", "latest"}

// findWeakenings adds random policies one at a time, and returns an example for each way in which one has weakened a
// protection.
func findWeakenings(t *testing.T, level int) map[string]string {
	w := newProtectionWorld(t, level)
	found := make(map[string]string)

	for seed := range uint64(tier.Pick(100, 500)) {
		random := rand.New(rand.NewPCG(seed, 1))
		policies := anyPolicies(random)
		before := w.protections()

		for n, policy := range policies {
			w.must(fsm.EditPolicy{Put: fsm.PutPolicy{Policy: policy}, Namespace: policy.Namespace, Retention: editsOf(policy)})

			after := w.protections()
			for lost, kind := range before {
				if after[lost] == "" {
					found[kind] = fmt.Sprintf("with seed %d, %q ends with the last of %+v", seed, lost, policies[:n+1])
				}
			}
			before = after
		}

		for _, policy := range policies {
			w.must(fsm.EditPolicy{Put: fsm.PutPolicy{Policy: policy}, Namespace: policy.Namespace, Remove: true})
		}
	}
	return found
}

func editsOf(policy fsm.Policy) []fsm.RetentionEdit {
	var edits []fsm.RetentionEdit
	for _, rule := range policy.Retention {
		edits = append(edits, fsm.RetentionEdit{Rule: rule, KeepAliases: &rule.KeepAliases})
	}
	return edits
}

// anyPolicies returns up to five policies of the administrators and of two nested namespaces, in a random order.
func anyPolicies(random *rand.Rand) []fsm.Policy {
	var policies []fsm.Policy
	for _, namespace := range []pattern.Namespace{"", "a", "a/b"} {
		for _, repositories := range fsm.PatternsOf(protectedRepo) {
			if namespace.Contains(repositories) {
				policies = append(policies, anyPolicy(random, repositories, namespace))
			}
		}
	}

	random.Shuffle(len(policies), func(i, j int) { policies[i], policies[j] = policies[j], policies[i] })
	return policies[:2+random.IntN(4)]
}

func anyPolicy(random *rand.Rand, repositories string, namespace pattern.Namespace) fsm.Policy {
	lists := [][]string{{"v*"}, {"r*"}, {"*1"}, {"*", "!v1"}, {"latest", "r2"}}
	someTags := func() pattern.TagList { return pattern.NewTagList(lists[random.IntN(len(lists))]...) }
	sometimes := func() bool { return random.IntN(2) == 0 }

	policy := fsm.Policy{Pattern: repositories, Namespace: namespace, Undo: 400, KeepLast: random.IntN(2)}
	if sometimes() {
		policy.Immutable = someTags()
	}
	if sometimes() {
		policy.Signers = [][]string{{"x"}, {"y"}}[random.IntN(2)]
	}
	if sometimes() {
		policy.SignedTags = someTags()
	}
	if sometimes() {
		policy.KeepTags = someTags()
	}
	if sometimes() {
		policy.Retention = []fsm.RetentionRule{{Tags: someTags(), KeepTags: someTags(), KeepAliases: sometimes()}}
	}
	if sometimes() {
		policy.Scan.Gate = fsm.ScanGate{Tags: someTags(), FailOn: fsm.Severities[random.IntN(2)], Fixable: sometimes()}
	}
	policy.Scan.MaxAge = []uint32{0, 0, 24, 1000}[random.IntN(4)]

	if repositories != protectedRepo && random.IntN(8) == 0 {
		policy.Except = []string{protectedRepo}
	}
	return policy
}

// protectionWorld is a state with one repository, each of whose tags has an image of its own.
type protectionWorld struct {
	t    *testing.T
	node *onlyNode
}

func newProtectionWorld(t *testing.T, level int) protectionWorld {
	machine, err := fsm.Open(fsm.Config{Path: filepath.Join(t.TempDir(), "state.db")})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = machine.Close() })

	w := protectionWorld{t: t, node: &onlyNode{machine: machine}}
	w.check(w.propose(fsm.Finalize{To: level}))
	for _, tag := range protectedTags {
		w.check(w.point(tag, string(tag)))
	}
	return w
}

func (w protectionWorld) check(err error) {
	w.t.Helper()
	if err != nil {
		w.t.Fatal(err)
	}
}

func (w protectionWorld) propose(cmd fsm.Command) error {
	_, err := w.node.Propose(w.t.Context(), cmd)
	return err
}

// must makes an edit, but leaves out the exceptions at a level that has none.
func (w protectionWorld) must(edit fsm.EditPolicy) {
	if w.node.machine.Level() < 6 {
		edit.Put.Policy.Except = nil
	}
	w.check(w.propose(edit.Command()))
}

// point points a tag at the image with the given name.
func (w protectionWorld) point(tag oci.Tag, name string) error {
	built := image.Index{Annotations: map[string]string{"name": name}}.Build()

	return w.propose(fsm.PutManifest{
		Repo: protectedRepo, Digest: built.Digest, MediaType: built.MediaType, Body: built.Body, Tags: []oci.Tag{tag},
	})
}

// protections returns everything that the policies now prevent, each with the way in which it can be lost.
func (w protectionWorld) protections() map[string]string {
	state := w.node.machine.State
	prevented := make(map[string]string)

	signers, err := state.SignerRule(protectedRepo)
	w.check(err)
	for _, signed := range [][]string{nil, {"x"}, {"y"}} {
		if len(images.Verdict{Signers: signed}.Missing(signers)) > 0 {
			prevented[fmt.Sprint("pulling an image signed by ", signed)] = admitsImage
		}
	}

	gates, err := state.ScanGates(protectedRepo)
	w.check(err)

	for _, tag := range protectedTags {
		if err := w.point(tag, "another"); errors.Is(err, fsm.ErrTagImmutable) {
			prevented["moving "+string(tag)] = unlocksTag
		} else {
			w.check(errors.Join(err, w.point(tag, string(tag))))
		}

		if signers.Protects(tag) {
			prevented["giving "+string(tag)+" to an unsigned image"] = admitsTag
		}
		for _, scan := range refusedScans(gates, tag) {
			prevented["giving "+string(tag)+" to an image with "+scan] = opensGate
		}
	}

	for _, tag := range w.keptByName() {
		prevented["deleting "+string(tag)] = deletesTag
	}
	return prevented
}

// refusedScans describes the kinds of scans with which an image doesn't get a tag.
func refusedScans(gates []fsm.ScanGate, tag oci.Tag) []string {
	var refused []string
	for _, gate := range gates {
		if !gate.Protects(tag) {
			continue
		}

		for _, severity := range fsm.Severities[:slices.Index(fsm.Severities, gate.FailOn)+1] {
			refused = append(refused, "a "+severity+" finding that has a fix")
			if !gate.Fixable {
				refused = append(refused, "a "+severity+" finding that has no fix")
			}
		}

		for _, age := range []uint32{48, 500, 2000} {
			if age >= gate.MaxAge {
				refused = append(refused, fmt.Sprint("a scan that is ", age, " hours old"))
			}
		}
	}
	return refused
}

// keptByName returns the tags that a stored keep-tags rule names, and that retention keeps.
func (w protectionWorld) keptByName() []oci.Tag {
	state := w.node.machine.State

	_, rules, err := state.PoliciesOf(protectedRepo)
	w.check(err)
	stored, err := state.Policies()
	w.check(err)
	contents, err := images.ReadForRetention(w.t.Context(), state, nil, protectedRepo)
	w.check(err)

	var kept []oci.Tag
	for i, decision := range retention.Decide(contents, rules) {
		tag := string(contents.Tags[i].Tag)
		names := func(rule fsm.RetentionRule) bool { return rule.Tags.Match(tag) && rule.KeepTags.Match(tag) }

		isNamed := slices.ContainsFunc(stored, func(policy fsm.PolicyUse) bool {
			return policy.Matches(protectedRepo) && slices.ContainsFunc(policy.RetentionRules(), names)
		})
		if isNamed && decision.Keep {
			kept = append(kept, contents.Tags[i].Tag)
		}
	}
	return kept
}
