package identity

import (
	"encoding/json"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"pier/api/client"
)

const (
	maxClaims   = 16
	maxClaim    = 128 // bytes of a claim's name
	maxPattern  = 512
	maxAudience = 512
)

// Rule is a parsed trust rule. Generation changes with its settings.
type Rule struct {
	client.TrustRule
	Generation uint64
	// Project is the result of ProjectOf for the first job that logged in. It is empty until then.
	Project string
	claims  []claim
}

// claim is a condition on a claim of the token.
type claim struct {
	name, text string
	pattern    *regexp.Regexp
}

// DecodeRule decodes a trust rule from the state. It rejects unknown fields, as Decode does.
func DecodeRule(name string, body []byte, generation uint64) (Rule, error) {
	var r client.TrustRule
	if err := decodeStrict(body, &r); err != nil {
		return Rule{}, err
	}
	r.Name = name
	return ParseRule(r, generation)
}

// ParseRule parses a trust rule and returns all faults at once. It doesn't check the names of the rule and its robot.
func ParseRule(r client.TrustRule, generation uint64) (Rule, error) {
	out := Rule{TrustRule: r, Generation: generation}
	faults := []error{out.TokenIssuer().Validate()}
	if r.Audience == "" || len(r.Audience) > maxAudience {
		faults = append(faults, fmt.Errorf("set an audience of 1 to %d bytes: the one that the job requests its token for, "+
			"such as the registry's name", maxAudience))
	}
	if len(r.Claims) > maxClaims {
		faults = append(faults, fmt.Errorf("the rule has %d claims; the limit is %d", len(r.Claims), maxClaims))
		r.Claims = nil
	}
	for _, text := range r.Claims {
		c, err := parseClaim(text)
		out.claims = append(out.claims, c)
		faults = append(faults, err)
	}
	if !r.AnyJob && !slices.ContainsFunc(out.claims, func(c claim) bool { return c.text != "*" }) {
		faults = append(faults, errors.New(
			"without a claim any job of the issuer could log in; add one, such as repository=team/app, or set --any-job"))
	}
	return out, errors.Join(faults...)
}

// TokenIssuer returns the issuer of the tokens.
func (r Rule) TokenIssuer() Issuer {
	return Issuer{URL: r.Issuer, CA: r.CA, Keys: r.Keys, Insecure: r.Insecure}
}

// parseClaim parses NAME=PATTERN. The name is that of a top-level claim and may contain any character but =.
func parseClaim(s string) (claim, error) {
	name, text, ok := strings.Cut(s, "=")
	c := claim{name: name, text: text}
	switch {
	case !ok || name == "" || text == "":
		return c, fmt.Errorf("claim %.80q: want NAME=PATTERN, such as repository=team/app", s)
	case len(name) > maxClaim || len(text) > maxPattern:
		return c, fmt.Errorf("claim %.80q: a name has at most %d bytes, a pattern %d", s, maxClaim, maxPattern)
	case slices.Contains([]string{"iss", "aud", "exp", "nbf", "iat"}, name):
		return c, fmt.Errorf("claim %s is always checked; use the settings for issuer and audience", name)
	case strings.Contains(text, "**"):
		return c, fmt.Errorf("claim %s: use a single * instead of **; at the end of a pattern it matches any text", name)
	}
	var err error
	c.pattern, err = regexp.Compile(toRegexp(text))
	return c, err
}

// toRegexp converts a pattern to a regular expression, which Go matches in linear time.
func toRegexp(pattern string) string {
	parts := strings.Split(pattern, "*")
	last := len(parts) - 1
	var b strings.Builder
	b.WriteString(`\A`)
	for i, part := range parts {
		b.WriteString(regexp.QuoteMeta(part))
		switch {
		case i == last:
		case i == last-1 && parts[last] == "":
			b.WriteString(`(?s:.*)`)
		default:
			b.WriteString(`[^/:]*`)
		}
	}
	return b.String() + `\z`
}

// matches reports whether a claim's value fits: a string, a boolean or a number as written, or a list that contains
// one of these.
func (c claim) matches(value any) bool {
	switch v := value.(type) {
	case string:
		return c.pattern.MatchString(v)
	case bool:
		return c.pattern.MatchString(strconv.FormatBool(v))
	case json.Number:
		return c.pattern.MatchString(v.String())
	case []any:
		return slices.ContainsFunc(v, func(x any) bool {
			_, list := x.([]any)
			return !list && c.matches(x)
		})
	}
	return false
}

// Admits returns nil if a verified token fulfils the rule, and otherwise a *RejectedError with the reason.
func (r Rule) Admits(c Claims) error {
	no := func(format string, args ...any) error {
		return &RejectedError{Reason: fmt.Sprintf(format, args...), Private: true}
	}
	if c.Issuer != r.Issuer {
		return no("it comes from another issuer")
	}
	if !c.isFor(r.Audience) {
		return no("its audience is not %s", r.Audience)
	}
	for _, want := range r.claims {
		value, ok := c.values[want.name]
		if !ok {
			return no("it has no claim %s", want.name)
		}
		if !want.matches(value) {
			return no("its claim %s does not match %s", want.name, want.text)
		}
	}
	if name, id, bound := strings.Cut(r.Project, "="); bound && c.identifier(name) != id {
		return no("its claim %s is not %s, as for the first job: another project has the name now; "+
			"if that is intended, add the rule again with --replace", name, id)
	}
	return nil
}

// projectClaims pairs the claims that name a project or its owner with those that have the permanent ID, for GitHub and
// GitLab. A name can be registered again after a rename or a deletion.
var projectClaims = [][2]string{
	{"repository", "repository_id"}, {"project_path", "project_id"},
	{"repository_owner", "repository_owner_id"}, {"namespace_path", "namespace_id"},
}

// ProjectOf returns CLAIM=ID for the token's project if the rule names that project, or else for its owner if the rule
// names the owner. Otherwise it returns "".
func (r Rule) ProjectOf(c Claims) string {
	for _, pair := range projectClaims {
		name, id := c.Text(pair[0]), c.identifier(pair[1])
		names := func(want claim) bool {
			text := ":" + want.text + ":" // the claim sub has the name between colons
			return slices.Contains([]string{"sub", "repository", "project_path", pair[0]}, want.name) &&
				(strings.Contains(text, ":"+name+":") || strings.Contains(text, ":"+name+"/"))
		}
		if name != "" && id != "" && slices.ContainsFunc(r.claims, names) {
			return pair[1] + "=" + id
		}
	}
	return ""
}

// identifier returns a claim that holds a string or a number, or "".
func (c Claims) identifier(name string) string {
	if n, ok := c.values[name].(json.Number); ok {
		return n.String()
	}
	return c.Text(name)
}
