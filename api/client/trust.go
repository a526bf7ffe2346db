package client

import "strings"

// TrustRule lets jobs that have an ID token of an issuer log in as a robot, without a secret.
type TrustRule struct {
	Name   string `json:"name"`
	Robot  string `json:"robot"`
	Issuer string `json:"issuer"` // exactly as in the tokens' iss
	// CA is the PEM of the issuer's certificate authority; if empty, the system's are used.
	CA string `json:"ca,omitempty"`
	// Keys is the issuer's key set (JWKS), for an issuer that nodes can't ask. If it is set, they never contact the
	// issuer.
	Keys string `json:"keys,omitempty"`
	// Insecure allows an issuer without TLS: an attacker on the network can then forge tokens.
	Insecure bool   `json:"insecure,omitempty"`
	Audience string `json:"audience"` // that the token must have
	// Claims are NAME=PATTERN; all must match. A * in a pattern matches any text without / and :, or at the end of the
	// pattern, any text.
	Claims []string `json:"claims,omitempty"`
	// AnyJob allows a rule without claims: it accepts every token of this issuer for this audience.
	AnyJob bool `json:"any_job,omitempty"`
}

// TrustRequest adds a rule. With Replace it may replace one, which ends the logins that the old one allowed.
type TrustRequest struct {
	Rule    TrustRule `json:"rule"`
	Replace bool      `json:"replace,omitempty"`
}

func (r TrustRequest) target() string {
	rule := r.Rule
	return rule.Name + " robot=" + rule.Robot + " issuer=" + rule.Issuer + " audience=" + rule.Audience + " " +
		strings.Join(rule.Claims, " ")
}

// TrustTest checks a token against the rules.
type TrustTest struct {
	Token string `json:"token"`
}

// TrustResult is the decision of one rule about a token.
type TrustResult struct {
	Rule   string `json:"rule"`
	Robot  string `json:"robot"`
	Admits bool   `json:"admits"`
	Reason string `json:"reason,omitempty"`
}

var (
	// ListTrustRules returns the rules.
	ListTrustRules = Call[None, []TrustRule]{Path: "/access/trust", Read: true}
	// AddTrustRule adds or replaces a rule.
	AddTrustRule = Call[TrustRequest, None]{Path: "/access/trust/add", Target: TrustRequest.target}
	// RemoveTrustRule removes a rule and ends the logins that it allowed.
	RemoveTrustRule = Call[NameRequest, None]{Path: "/access/trust/remove", Target: NameRequest.target}
	// TestTrustRules returns what each rule decides about a token, at the called node.
	TestTrustRules = Call[TrustTest, []TrustResult]{Path: "/access/trust/test"}
)
