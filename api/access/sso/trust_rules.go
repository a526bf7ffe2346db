package sso

import (
	"encoding/json"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"pier/api/access/auth"
	"pier/api/client"
	"pier/internal/egress"
	"pier/internal/model"
	"pier/internal/pattern"
)

const (
	// These are the maximum lengths in bytes of a claim's name, a claim's pattern and the audience.
	maxClaim    = 128
	maxPattern  = 512
	maxAudience = 512
)

// MaxRules limits the administrators' trust rules, since an ID token may have to be checked against all of them.
const MaxRules = 256

// Rule is a parsed trust rule. A trust rule lets CI jobs log in as a robot account if their ID tokens match it.
type Rule struct {
	client.TrustRule
	// Generation is the version number of the rule's settings, and changes whenever they do.
	Generation uint64
	// Project is the permanent ID of the CI project whose job first logged in through the rule. From then on, the rule
	// accepts only that project. Project has the form CLAIM=ID (see ProjectOf), and is empty until a job has logged in.
	Project string
	// Hosts lists the hosts from which a namespace's rule may fetch the issuer's keys.
	Hosts egress.Hosts
	// Suspended says why the rule accepts no tokens. It is nil for a rule that is in effect.
	Suspended error
	claims    []claim
}

// claim is a condition in a trust rule: the token's claim with this name must match the pattern.
type claim struct {
	name string
	// text is the pattern as the administrator wrote it.
	text    string
	pattern *regexp.Regexp
}

// DecodeRule decodes a trust rule from its JSON document in the replicated state. It returns an error if the JSON is
// malformed or has unknown fields, or if [ParseRule] rejects the rule.
func DecodeRule(name string, body []byte, generation uint64) (Rule, error) {
	var settings client.TrustRule
	if err := decodeStrict(body, &settings); err != nil {
		return Rule{}, err
	}

	settings.Name = name
	return ParseRule(settings, generation)
}

// ParseRule validates a trust rule and compiles its patterns. The error lists every problem that it finds. The caller
// is responsible for validating the names of the rule and of its robot account.
func ParseRule(settings client.TrustRule, generation uint64) (Rule, error) {
	rule := Rule{TrustRule: settings, Generation: generation}
	errs := []error{rule.TokenIssuer().Validate()}

	if settings.Audience == "" || len(settings.Audience) > maxAudience {
		errs = append(errs, model.Blame("audience", fmt.Errorf("set an audience of 1 to %d bytes: "+
			"the audience that the job requests for its token, such as the registry's name", maxAudience)))
	}

	if len(settings.Claims) > auth.MaxClaims {
		errs = append(errs, model.Blame("claims",
			fmt.Errorf("the rule has %d claims; the limit is %d", len(settings.Claims), auth.MaxClaims)))
		settings.Claims = nil
	}
	for _, text := range settings.Claims {
		condition, err := parseClaim(text)
		rule.claims = append(rule.claims, condition)
		errs = append(errs, model.Blame("claims", err))
	}

	restrictsJobs := slices.ContainsFunc(rule.claims, func(c claim) bool { return c.text != "*" })
	if !settings.AnyJob && !restrictsJobs {
		errs = append(errs, model.Blamef("claims", errors.New("without a claim any job from this issuer could log in; "+
			"add one, such as repository=team/app, or set --any-job"),
			"without a claim any job from this issuer could log in; add one, such as repository=team/app"))
	}

	return rule, errors.Join(errs...)
}

// TokenIssuer returns the issuer whose ID tokens the rule accepts.
func (r Rule) TokenIssuer() Issuer {
	return Issuer{
		URL:       r.Issuer,
		CA:        r.CA,
		Keys:      r.Keys,
		Insecure:  r.Insecure,
		namespace: pattern.TopLevel(r.Namespace),
		hosts:     strings.Join(r.Hosts, " "),
	}
}

// parseClaim parses a condition of the form NAME=PATTERN. NAME refers to a top-level claim, and may contain any
// character except "=".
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

// toRegexp converts a claim pattern to a regular expression, which Go matches in linear time. A "*" at the end of the
// pattern matches any text. Anywhere else, it matches text that contains neither "/" nor ":".
func toRegexp(text string) string {
	text, endsWithStar := strings.CutSuffix(text, "*")

	literals := strings.Split(text, "*")
	for i, literal := range literals {
		literals[i] = regexp.QuoteMeta(literal)
	}

	expr := strings.Join(literals, `[^/:]*`)
	if endsWithStar {
		expr += `(?s:.*)`
	}

	return `\A` + expr + `\z`
}

// matches reports whether a claim's value matches the pattern. Booleans and numbers are matched as they are written in
// the token. A list matches if any of its elements does, but nested lists are ignored.
func (c claim) matches(value any) bool {
	switch v := value.(type) {
	case string:
		return c.pattern.MatchString(v)
	case bool:
		return c.pattern.MatchString(strconv.FormatBool(v))
	case json.Number:
		return c.pattern.MatchString(v.String())
	case []any:
		return slices.ContainsFunc(v, func(element any) bool {
			_, nested := element.([]any)
			return !nested && c.matches(element)
		})
	}

	return false
}

// Admits returns nil if the claims of a verified token satisfy the rule. Otherwise it returns a *RejectedError whose
// reason only administrators may see.
func (r Rule) Admits(claims Claims) error {
	reject := func(format string, args ...any) error {
		return &RejectedError{Reason: fmt.Sprintf(format, args...), Private: true}
	}

	if claims.Issuer != r.Issuer {
		return reject("the token comes from another issuer")
	}
	if !claims.isFor(r.Audience) {
		return reject("the token's audience is not %s", r.Audience)
	}

	for _, want := range r.claims {
		value, ok := claims.values[want.name]
		if !ok {
			return reject("the token has no claim %s", want.name)
		}
		if !want.matches(value) {
			return reject("the claim %s does not match %s", want.name, want.text)
		}
	}

	idClaim, id, pinned := strings.Cut(r.Project, "=")
	if pinned && claims.identifier(idClaim) != id {
		return reject("the claim %s is not %s, as it was at the rule's first login: another project has the name now; "+
			"if that is intended, add the rule again with --replace", idClaim, id)
	}

	return nil
}

// projectClaims pairs each claim that holds a name with the claim that holds the matching permanent ID, for GitHub and
// GitLab. The pairs for a project come before those for its owner. The ID matters because anyone can register a name
// that has been freed by a rename or a deletion.
var projectClaims = []struct{ name, id string }{
	{"repository", "repository_id"},
	{"project_path", "project_id"},
	{"repository_owner", "repository_owner_id"},
	{"namespace_path", "namespace_id"},
}

// ProjectOf returns the permanent ID to which the rule should be pinned, as CLAIM=ID, such as "repository_id=42". This
// is the ID of the token's project if the rule mentions that project by name, or else the ID of the project's owner if
// the rule mentions the owner. If the rule mentions neither, ProjectOf returns "".
func (r Rule) ProjectOf(claims Claims) string {
	for _, pair := range projectClaims {
		name := claims.Text(pair.name)
		id := claims.identifier(pair.id)
		if name != "" && id != "" && r.mentions(pair.name, name) {
			return pair.id + "=" + id
		}
	}

	return ""
}

// mentions reports whether one of the rule's patterns spells out the name of a project or owner. nameClaim is the claim
// that the name was read from.
func (r Rule) mentions(nameClaim, name string) bool {
	relevant := []string{"sub", "repository", "project_path", nameClaim}

	for _, condition := range r.claims {
		if !slices.Contains(relevant, condition.name) {
			continue
		}

		// In the sub claim, the name appears between colons. Adding colons lets the same test work for all claims.
		text := ":" + condition.text + ":"
		if strings.Contains(text, ":"+name+":") || strings.Contains(text, ":"+name+"/") {
			return true
		}
	}

	return false
}

// identifier reads an ID claim, which may be a string or a number. It returns "" if the claim is neither.
func (c Claims) identifier(name string) string {
	if n, ok := c.values[name].(json.Number); ok {
		return n.String()
	}
	return c.Text(name)
}
