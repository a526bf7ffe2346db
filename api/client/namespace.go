package client

import (
	"fmt"
	"slices"
	"strings"
)

// Namespace describes a namespace. A namespace exists as long as someone has the `owner` permission on it, or it has
// robots, webhooks, signers or policies of its own.
type Namespace struct {
	// Name is the prefix of the namespace's repositories, such as `payments`.
	Name string `json:"name"`
	// Owners lists the subjects that have the `owner` permission on exactly this namespace.
	Owners []string `json:"owners"`
	// ActiveOwners lists the enabled accounts behind `owners`, as far as Pier knows the members of groups. Callers other
	// than administrators get the groups instead of their members. A namespace's robots are left out. It is omitted if
	// there are none.
	ActiveOwners []string `json:"active_owners,omitempty"`
	// Repositories is the number of repositories, including those of nested namespaces.
	Repositories int `json:"repositories"`
	// Quota is the lowest quota on exactly this namespace, in bytes. It is omitted if there is none.
	Quota int64 `json:"quota,omitempty"`
	// Used is how many bytes count against `quota`.
	Used int64 `json:"used,omitempty"`
}

// DependsOn reports whether the namespace would have no owner without an account.
func (n Namespace) DependsOn(account string) bool {
	return slices.Equal(n.ActiveOwners, []string{account})
}

const lostOwnerFormat = "the namespace %s has lost its last owner; name another with " +
	"`pier access grant SUBJECT owner '%[1]s/**'`"

// LostOwnerWarning returns the warning about a change that has left a namespace without an active owner.
func LostOwnerWarning(namespace string) string { return fmt.Sprintf(lostOwnerFormat, namespace) }

// ParseLostOwnerWarning returns the namespace in a result of LostOwnerWarning. ok is false for any other text.
func ParseLostOwnerWarning(text string) (namespace string, ok bool) {
	namespace, _, _ = strings.Cut(strings.TrimPrefix(text, "the namespace "), " ")
	return namespace, text == LostOwnerWarning(namespace)
}

// NamespaceRequest describes a namespace to add.
type NamespaceRequest struct {
	// Name is the prefix of the namespace's repositories, such as `payments`.
	Name string `json:"name"`
	// Owner is the name of a user or a robot, or `group:NAME`.
	Owner string `json:"owner"`
	// Quota limits the total size of the repositories, such as `500GiB`. The default is `unlimited`.
	Quota string `json:"quota,omitempty" api:"nonempty,size"`
}

// Settings describes the fields of the request, apart from the name.
func (r *NamespaceRequest) Settings() []Setting {
	return []Setting{
		{Name: "owner", Field: &r.Owner, Help: "user, robot or group:NAME that manages the namespace"},
		{Name: "quota", Field: &r.Quota, Help: "maximum total size of the repositories, such as 500GiB"},
	}
}

func (r NamespaceRequest) target() string { return summarize(r.Name, r.Settings()...) }

var (
	// ListNamespaces returns the namespaces that the caller manages, sorted by name.
	ListNamespaces = Call[None, []Namespace]{Path: "/namespaces", Right: MayManage, Read: true}

	// AddNamespace grants the `owner` permission on a namespace, and sets its quota. It fails if the namespace already
	// has another owner.
	AddNamespace = Call[NamespaceRequest, None]{Path: "/namespace/add", Target: NamespaceRequest.target}

	// PreviewNamespaceRemoval describes each entry that `/namespace/remove` would remove, or fails as that call would.
	PreviewNamespaceRemoval = Call[NameRequest, []string]{Path: "/namespace/preview", Stability: Internal, Read: true}

	// RemoveNamespace removes the grants, trust rules, robots, webhooks, policies and signers within a namespace. It
	// fails while the namespace has repositories, even in the trash. If it is interrupted, repeat it.
	RemoveNamespace = Call[NameRequest, None]{Path: "/namespace/remove", Revokes: true, Target: NameRequest.target}
)
