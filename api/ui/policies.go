package ui

import (
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"pier/api/access"
	"pier/api/admin"
	"pier/api/apierr"
	"pier/api/client"
	"pier/api/html"
	"pier/api/request"
	"pier/internal/units"
)

const (
	maxPreviewTags = 200 // tags in a preview
	maxInversions  = 5
)

// policyPages lists and edits policies. A change is saved from its preview.
type policyPages struct{ *UI }

func (p policyPages) route() {
	p.mux.Handle("GET /-/policies", p.page(needs(access.AdminUnlessOpen), p.list))
	p.mux.Handle("GET /-/policy", p.page(needs(access.Admin), p.edit))
	p.mux.Handle("POST /-/policy", p.form(p.save))
}

func (p policyPages) list(r *http.Request, s *access.Session) (html.Body, error) {
	all, err := admin.CallFromPage(p.admin, s.Request, r, client.ListPolicies, client.None{})
	out := html.Policies{MayChange: s.Stale == nil && s.IsAdmin()}
	for _, policy := range all {
		out.Rows = append(out.Rows, html.PolicyRow{Pattern: policy.Pattern, Rules: client.RulesOf(policy)})
	}
	return out, err
}

// edit shows the form for the policy of a pattern. If the query has the form's values, it adds their preview.
func (p policyPages) edit(r *http.Request, s *access.Session) (html.Body, error) {
	query := r.URL.Query()
	out := html.PolicyForm{Pattern: strings.TrimSpace(query.Get("pattern")), Values: map[string]string{}}
	all, err := admin.CallFromPage(p.admin, s.Request, r, client.ListPolicies, client.None{})
	for _, rule := range client.RulesOf(all...) {
		if rule.Pattern == out.Pattern {
			out.Values[rule.Name] = rule.Value()
		}
	}
	if err != nil || !query.Has("preview") {
		return out, err
	}
	// Only changed rules are sent. So a rounded quota stays exact, and rules that others set meanwhile stay.
	changes, form := map[string]string{}, url.Values{"pattern": {out.Pattern}}
	for _, name := range client.RuleNames {
		if value := strings.Join(strings.Fields(query.Get(name)), " "); value != out.Values[name] {
			out.Values[name], changes[name], form[name] = value, value, []string{value}
		}
	}
	in, err := parsePolicy(form)
	if err == nil {
		var effect client.PolicyEffect
		if effect, err = admin.CallFromPage(p.admin, s.Request, r, client.TestPolicy, in); err == nil {
			out.Preview = previewOf(changes, effect)
		}
	}
	if err != nil && apierr.From(err).Status == http.StatusBadRequest {
		out.Failure, err = apierr.From(err).Message, nil
	}
	return out, err
}

// previewOf shortens the lists of a policy's effect to what fits on a page, and drops the tags that would be kept.
func previewOf(changes map[string]string, effect client.PolicyEffect) *html.Preview {
	deleted := slices.DeleteFunc(effect.Results, func(result client.PolicyResult) bool { return result.Keep })

	effect.Results = deleted[:min(len(deleted), maxPreviewTags)]
	effect.Unsigned = effect.Unsigned[:min(len(effect.Unsigned), maxPreviewTags)]
	effect.Inversions = effect.Inversions[:min(len(effect.Inversions), maxInversions)]
	return &html.Preview{PolicyEffect: effect, Changes: changes}
}

func (p policyPages) save(w http.ResponseWriter, r *http.Request) error {
	in, err := parsePolicy(r.PostForm)
	if err != nil {
		return err
	}
	effect, err := admin.CallFromPage(p.admin, request.Of(w), r, client.SetPolicy, in)
	if err == nil {
		html.SetNotice(w, append(html.Say(html.SavedPolicy, in.Pattern), rulesNotice(effect.RuleChange)...))
	}
	return err
}

// parsePolicy returns the change of the rules that a form has fields for. An empty field drops its rule.
func parsePolicy(form url.Values) (client.Policy, error) {
	out := client.Policy{
		Pattern: form.Get("pattern"), Undo: form.Get("undo"), KeepUsed: form.Get("keep-used"),
		Immutable: splitNames(form.Get("immutable")), KeepTags: splitNames(form.Get("keep-tags")),
		SparseIndexes: form.Get("sparse-indexes") != "",
		Signers:       splitNames(form.Get("signers")), SignedTags: splitNames(form.Get("signed-tags")),
	}
	for _, name := range client.RuleNames {
		if form.Has(name) && len(splitNames(form.Get(name))) == 0 {
			out.Unset = append(out.Unset, name)
		}
	}
	for name, to := range map[string]*int{"keep-last": &out.KeepLast, "keep-versions": &out.KeepVersions} {
		n, err := strconv.ParseInt(form.Get(name), 10, 32)
		if *to = int(n); form.Get(name) != "" && (err != nil || n <= 0) {
			return out, apierr.New(400, apierr.Invalid, "%s %.40q: want a number above zero", name, form.Get(name))
		}
	}
	if text := form.Get("quota"); text != "" {
		n, err := units.ParseSize(text)
		out.Quota = n
		if err != nil || n == 0 {
			return out, apierr.New(400, apierr.Invalid, "%s %.40q: want a size above zero, such as 500GiB", "quota", text)
		}
	}
	return out, nil
}

// rulesNotice names the rules that have ended and begun, so that no form undoes a protection silently.
func rulesNotice(change client.RuleChange) html.Notice {
	texts := func(rules []client.Rule) (out []string) {
		for _, r := range rules {
			out = append(out, r.String())
		}
		return out
	}
	return slices.Concat(listNotice(html.RulesEnded, texts(change.Ended)), listNotice(html.RulesBegan, texts(change.Began)))
}
