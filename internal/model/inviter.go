package model

// Inviter is the login that made an invite. The zero value is the operator of a node.
type Inviter struct {
	Name       string
	Generation uint64   // of the user or robot
	Groups     []string // that gave the login its rights
	// Provider is the provider or the trust rule that authenticated the login; empty for the cluster's own accounts.
	Provider           string
	ProviderGeneration uint64
}
