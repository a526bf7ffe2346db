package model

// Inviter identifies who created an invite to join the cluster. The zero value stands for a node's local operator.
type Inviter struct {
	Name       string
	Generation uint64   // the generation of the user's or robot's account when the invite was created
	Groups     []string // the groups from which the inviter's permissions came

	// Provider names the identity provider or trust rule that authenticated the inviter. It is empty for the cluster's own
	// accounts.
	Provider           string
	ProviderGeneration uint64
}
