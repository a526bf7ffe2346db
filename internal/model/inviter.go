package model

// Inviter identifies who created an invite to join the cluster. The zero value stands for an administrator who ran the
// command locally on a node, without an account.
type Inviter struct {
	Name       string
	Generation uint64   // the account's version (fsm.Principal.Generation) when the invite was created
	Groups     []string // the groups from which the inviter's permissions came

	// Provider names the identity provider or trust rule that authenticated the inviter. It is empty for the cluster's own
	// accounts.
	Provider           string
	ProviderGeneration uint64
}
