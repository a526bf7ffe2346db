package api

import (
	"strings"

	"pier/api/client"
)

func (tr *trial) namespace() string {
	namespace, _, _ := strings.Cut(tr.repo, "/")
	return namespace
}

// asOwner returns a state in which the user owns the namespace of both repositories.
func asOwner(state func(*trial)) func(*trial) {
	return func(tr *trial) {
		state(tr)
		grant := client.Grant{Subject: tr.login.Robot, Right: "owner", Pattern: tr.namespace() + "/**"}
		tr.must(client.AddGrant.Run(tr.T.Context(), tr.operator, grant))
	}
}

func pushedAndDeleted(tr *trial) {
	pushed(tr)
	tr.must(client.DeleteRepository.Run(tr.T.Context(), tr.operator, client.RepositoryName{Repository: tr.repo}))
}

// These functions put a rule into effect with a policy of the namespace.

func ownersImmutable(tr *trial) {
	tr.setPolicy(client.Policy{Namespace: tr.namespace(), Immutable: []string{tag}})
}

func ownersQuota(tr *trial) { tr.setPolicy(client.Policy{Namespace: tr.namespace(), Quota: 1000}) }

func ownersSigners(tr *trial) {
	tr.setPolicy(client.Policy{Namespace: tr.namespace(), Signers: []string{"vendor"}})
}
