package images

import (
	"strings"

	"pier/fsm"
	"pier/internal/pattern"
)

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
	slash := strings.LastIndexByte(fullName, '/')
	if slash <= 0 {
		return "", fullName
	}
	return pattern.Namespace(fullName[:slash]), fullName[slash+1:]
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
// Resolve returns a *RequestError that doesn't reveal whether the signer exists.
func (s *Signers) Resolve(namespace pattern.Namespace, names []string) ([]string, error) {
	var resolved []string
	for _, name := range names {
		fullName, err := s.resolve(namespace, name)
		if err != nil {
			return nil, err
		}
		resolved = append(resolved, fullName)
	}
	return resolved, nil
}

func (s *Signers) resolve(namespace pattern.Namespace, name string) (string, error) {
	if owner, _ := SplitSignerName(name); owner != "" && owner != namespace {
		return "", refuse(Invalid, "only the policies of the namespace %.64q can require its signers; "+
			"add the same key as a signer of your own with `pier signer add`", owner)
	}

	for _, candidate := range []string{FullSignerName(namespace, name), name} {
		_, found, err := s.state.Document(fsm.KindSigner, candidate)
		if err != nil {
			return "", err
		}
		if found {
			return candidate, nil
		}
	}
	return "", unknownSigner(Invalid, name)
}
