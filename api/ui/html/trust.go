package html

import "pier/api/client"

// TrustRule is a row in a list of trust rules.
type TrustRule struct {
	client.TrustRule
	// Suspended says why the rule accepts no jobs. It is empty for a rule that is in effect.
	Suspended string
}

// TrustForm is the page for adding or editing a trust rule.
type TrustForm struct {
	client.TrustRequest
}

func (TrustForm) page() string { return "trust-form" }
