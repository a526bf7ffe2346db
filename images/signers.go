package images

import (
	"context"
	"regexp"
	"slices"
	"strings"

	"pier/fsm"
	"pier/images/propose"
	"pier/images/signature"
	"pier/internal/model"
	"pier/internal/pattern"
)

// MaxSigners limits how many signers the administrators can have. See MaxPerTeam for namespaces.
const MaxSigners = 100

// plainName matches the valid names of signers, and of lists of images in use.
var plainName = regexp.MustCompile(`^[a-z0-9][a-z0-9._-]{0,63}$`)

// Signer is a named set of public keys. A signature by any of the keys counts, so that keys can be rotated.
type Signer struct {
	// Name includes the namespace, if the signer belongs to one. See FullSignerName.
	Name string
	// Keys holds the public keys in PEM format, and Fingerprints holds the SHA-256 of each key.
	Keys         []string
	Fingerprints []string
	// Policies holds the patterns of the policies that require this signer.
	Policies []string

	generation uint64 // the version of the stored signer, which detects concurrent changes
}

// ParseSigner validates the name and the keys of a signer. Each element of pemKeys may hold several keys. The error is
// a *RequestError, and never quotes the keys, in case the user has supplied a private key by mistake.
func ParseSigner(name string, pemKeys []string) (Signer, error) {
	namespace, shortName := SplitSignerName(name)
	if parsed, _ := pattern.ParseNamespace(string(namespace)); parsed != namespace {
		return Signer{}, model.Blame("name",
			refuse(Invalid, "a signer name with a slash must have the form NAMESPACE/NAME"))
	}
	if !plainName.MatchString(shortName) {
		return Signer{}, model.Blame("name",
			refuse(Invalid, "a signer name must consist of up to 64 lower-case letters, digits and . _ -"))
	}

	keys, err := signature.ParseKeys(strings.Join(pemKeys, "\n"))
	if err != nil {
		return Signer{}, model.Blame("keys", refuse(Invalid, "%v", err))
	}
	if len(keys) > maxSignerKeys {
		return Signer{}, model.Blame("keys", refuse(Invalid, "a signer can have at most %d keys", maxSignerKeys))
	}
	return newSigner(name, keys), nil
}

// SignerFingerprints returns the fingerprints of the keys in the body of an fsm.KindSigner document. It fails if the
// body holds anything other than valid public keys.
func SignerFingerprints(body []byte) ([]string, error) {
	keys, err := signature.ParseKeys(string(body))
	return newSigner("", keys).Fingerprints, err
}

func newSigner(name string, keys []signature.Key) Signer {
	signer := Signer{Name: name}
	for _, key := range keys {
		signer.Keys = append(signer.Keys, key.PEM())
		signer.Fingerprints = append(signer.Fingerprints, key.Fingerprint())
	}
	return signer
}

// Signers manages the signers that policies can require. In addition to their documented errors, its methods can return
// the errors of GuardedLog. Signers is safe for concurrent use.
type Signers struct{ *shared }

// List returns all signers, sorted by name. It fails only if the state can't be read.
func (s *Signers) List() ([]Signer, error) {
	documents, err := s.state.Documents(fsm.KindSigner)
	if err != nil {
		return nil, err
	}

	policies, err := s.state.Policies()
	if err != nil {
		return nil, err
	}

	var signers []Signer
	for _, document := range documents {
		keys, _ := signature.ParseKeys(string(document.Body)) // The keys were validated before they were stored.
		signer := newSigner(document.Name, keys)
		signer.generation = document.Generation
		signer.Policies = policiesRequiring(document.Name, policies)
		signers = append(signers, signer)
	}
	return signers, nil
}

func policiesRequiring(signer string, policies []fsm.PolicyUse) []string {
	var patterns []string
	for _, policy := range policies {
		// The administrators and an owner can each have a policy with the same pattern.
		if slices.Contains(policy.Signers, signer) && !slices.Contains(patterns, policy.Pattern) {
			patterns = append(patterns, policy.Pattern)
		}
	}
	return patterns
}

// SavedSigner is the result of adding or replacing a signer.
type SavedSigner struct {
	Signer
	// SharesKeyWith names the other signers that have one of the same keys, so that one signature counts for both.
	SharesKeyWith []string
}

// Add stores a new signer, which must come from ParseSigner. It returns a *RequestError if the name is taken, or if
// there are too many signers. A namespace's signer counts toward the limit of team; see AddForTeam.
func (s *Signers) Add(
	ctx context.Context, caller propose.Caller, team pattern.Namespace, signer Signer,
) (SavedSigner, error) {
	all, err := s.List()
	if err != nil {
		return SavedSigner{}, err
	}

	if _, exists := findSigner(all, signer.Name); exists {
		return SavedSigner{}, model.Blame("name",
			refuse(Conflict, "%s is already a signer; `pier policy signer set` replaces its keys",
				signer.Name))
	}

	if signer.Namespace() != "" {
		if err := AddForTeam(ctx, s.log, caller, s.state, team, signer.document(), signerNamespace); err != nil {
			return SavedSigner{}, err
		}
		return SavedSigner{Signer: signer, SharesKeyWith: signer.sharingKey(all)}, nil
	}

	belongsToTeam := func(other Signer) bool { return other.Namespace() != "" }
	if len(slices.DeleteFunc(slices.Clone(all), belongsToTeam)) >= MaxSigners {
		return SavedSigner{}, refuse(Conflict, "there are %d signers already; remove one first", MaxSigners)
	}
	return s.save(ctx, caller, signer, all)
}

// Replace replaces all keys of an existing signer with those of signer, which must come from ParseSigner. It returns a
// *RequestError if no signer has that name, and fsm.ErrDocumentChanged after a concurrent change.
func (s *Signers) Replace(ctx context.Context, caller propose.Caller, signer Signer) (SavedSigner, error) {
	all, err := s.List()
	if err != nil {
		return SavedSigner{}, err
	}

	old, exists := findSigner(all, signer.Name)
	if !exists {
		return SavedSigner{}, unknownSigner(NotFound, signer.Name)
	}

	signer.generation = old.generation
	return s.save(ctx, caller, signer, all)
}

func (s *Signers) save(ctx context.Context, caller propose.Caller, signer Signer, all []Signer) (SavedSigner, error) {
	policies, err := s.state.Policies()
	if err != nil {
		return SavedSigner{}, err
	}
	signer.Policies = policiesRequiring(signer.Name, policies)

	cmd := fsm.PutDocument{Document: signer.document(), Expected: signer.generation}
	if _, err := s.log.Propose(ctx, caller, cmd); err != nil {
		return SavedSigner{}, err
	}
	return SavedSigner{Signer: signer, SharesKeyWith: signer.sharingKey(all)}, nil
}

func (s Signer) document() fsm.Document {
	return fsm.Document{Kind: fsm.KindSigner, Name: s.Name, Body: []byte(strings.Join(s.Keys, ""))}
}

// sharingKey returns the names of the other signers that have one of the keys of s. It leaves out the signers of other
// namespaces, which no policy can require together with s.
func (s Signer) sharingKey(all []Signer) []string {
	isShared := func(key string) bool { return slices.Contains(s.Keys, key) }

	var names []string
	for _, other := range all {
		isRelated := other.Namespace() == "" || s.Namespace().Includes(other.Namespace())
		if isRelated && other.Name != s.Name && slices.ContainsFunc(other.Keys, isShared) {
			names = append(names, other.Name)
		}
	}
	return names
}

// Remove deletes a signer. It returns a *RequestError if the signer doesn't exist, or if a policy requires it.
func (s *Signers) Remove(ctx context.Context, caller propose.Caller, name string) error {
	all, err := s.List()
	if err != nil {
		return err
	}

	signer, exists := findSigner(all, name)
	if !exists {
		return unknownSigner(NotFound, name)
	}
	if len(signer.Policies) > 0 {
		patterns := strings.Join(signer.Policies, ", ")
		return refuse(Conflict, "the policy of %s names the signer %s; change the policy first", patterns, name)
	}

	_, err = s.log.Propose(ctx, caller, fsm.DeleteDocument{Kind: fsm.KindSigner, Name: name})
	return err
}

// Unknown returns the names that belong to no signer. It fails only if the state can't be read.
func (s *Signers) Unknown(names []string) ([]string, error) {
	var unknown []string
	for _, name := range names {
		_, found, err := s.state.Document(fsm.KindSigner, name)
		if err != nil {
			return nil, err
		}
		if !found {
			unknown = append(unknown, name)
		}
	}
	return unknown, nil
}

func findSigner(all []Signer, name string) (Signer, bool) {
	for _, signer := range all {
		if signer.Name == name {
			return signer, true
		}
	}
	return Signer{}, false
}

func unknownSigner(reason Refusal, name string) error {
	return refuse(reason, "no signer has the name %.64q; `pier policy signer ls` lists the signers", name)
}

// FullSignerName returns the name under which a signer of a namespace is stored, and by which stored policies refer to
// it, such as "payments/release". The names of the administrators' signers contain no slash, so a namespace's signer
// can never take the place of one of them. A name that already includes a namespace is returned unchanged.
func FullSignerName(namespace pattern.Namespace, name string) string {
	if namespace == "" || strings.Contains(name, "/") {
		return name
	}
	return string(namespace) + "/" + name
}

// SplitSignerName is the inverse of FullSignerName. The namespace is empty for a signer of the administrators.
func SplitSignerName(fullName string) (namespace pattern.Namespace, name string) {
	prefix, name, found := strings.CutLast(fullName, "/")
	if !found || prefix == "" {
		return "", fullName
	}
	return pattern.Namespace(prefix), name
}

// Namespace returns the namespace to which the signer belongs. It is empty for a signer of the administrators.
func (s Signer) Namespace() pattern.Namespace {
	namespace, _ := SplitSignerName(s.Name)
	return namespace
}

func signerNamespace(document fsm.Document) pattern.Namespace {
	return Signer{Name: document.Name}.Namespace()
}

// Resolve converts the signer names in a request for a policy to the full names that the policy stores. namespace is
// the namespace to which the policy belongs, and is empty for a policy of the administrators.
//
// A namespace's policy may require that namespace's signers and those of the administrators. If both have a signer of
// the same name, a name without a namespace means the namespace's own. The administrators' policies may require only
// their own signers, because an owner could otherwise loosen such a policy by replacing a key. For any other name,
// Resolve returns a *RequestError that doesn't reveal whether the signer exists. The planned signers count as existing.
func (s *Signers) Resolve(namespace pattern.Namespace, names []string, planned ...string) ([]string, error) {
	var resolved []string
	for _, name := range names {
		fullName, err := s.resolve(namespace, name, planned)
		if err != nil {
			return nil, err
		}
		resolved = append(resolved, fullName)
	}
	return resolved, nil
}

func (s *Signers) resolve(namespace pattern.Namespace, name string, planned []string) (string, error) {
	if owner, _ := SplitSignerName(name); owner != "" && owner != namespace {
		return "", model.Blame("signers",
			refuse(Invalid, "only the policies of the namespace %.64q can require its signers; "+
				"add the same key as a signer of your own with `pier policy signer add`", owner))
	}

	for _, candidate := range []string{FullSignerName(namespace, name), name} {
		_, found, err := s.state.Document(fsm.KindSigner, candidate)
		if err != nil {
			return "", err
		}
		if found || slices.Contains(planned, candidate) {
			return candidate, nil
		}
	}
	return "", model.Blame("signers", unknownSigner(Invalid, name))
}
