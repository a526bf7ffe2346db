package ui

import (
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"pier/api/access/httpguard"
	"pier/api/admin"
	"pier/api/apierr"
	"pier/api/client"
	"pier/api/request"
	"pier/api/ui/html"
	"pier/fsm"
	"pier/images"
	"pier/internal/model"
	"pier/internal/oci"
	"pier/internal/pattern"
	"pier/internal/units"
)

// These constants limit the length of the lists in a policy preview.
const (
	maxPreviewTags = 200
	maxInversions  = 5
)

// policyPages lists and edits policies. The visitor sees a preview of each change before saving it.
type policyPages struct{ *UI }

func (p policyPages) route() {
	p.mux.Handle("GET /-/policies", p.page(needs(httpguard.ManageUnlessOpen), asPage(p.list)))
	p.mux.Handle("GET /-/policy", p.page(needs(httpguard.Manage), p.edit))
	p.mux.Handle("POST /-/policy", p.form(p.save))
}

func (p policyPages) list(r *http.Request, s *httpguard.Session) (html.Policies, error) {
	policies, err := admin.CallFromPage(p.admin, s.Request, r, client.ListPolicies, client.None{})
	if err != nil {
		return html.Policies{}, err
	}

	page := html.Policies{MayChange: mayChangeSettings(s)}
	for _, policy := range policies {
		page.Rows = append(page.Rows, policyRow(s, policy))
	}
	return page, nil
}

func policyRow(s *httpguard.Session, policy client.Policy) html.PolicyRow {
	row := html.PolicyRow{
		Pattern:   policy.Pattern,
		Namespace: policy.Namespace,
		Rules:     client.RulesOf(policy),
		ReadOnly:  !s.Owns(pattern.Namespace(policy.Namespace)),
	}

	if policy.Quota > 0 {
		row.Quota = &html.Quota{
			Pattern:     policy.Pattern,
			Limit:       policy.Quota,
			Used:        policy.Used - policy.Mirrored,
			Mirrored:    policy.Mirrored,
			UsageHidden: policy.UsageHidden,
		}
	}
	return row
}

// edit shows the form for a policy or, if the URL has the parameter "tags", for one of its scoped retention rules. If
// the visitor has asked for a preview, the form's values are in the URL, and the page shows what saving them would do.
func (p policyPages) edit(r *http.Request, s *httpguard.Session) (html.Body, error) {
	page, err := p.storedForm(r, s)
	if err != nil {
		return nil, err
	}

	query := r.URL.Query()
	if !query.Has("preview") {
		return page, nil
	}

	// Submit only the rules that the visitor has changed. Otherwise saving would replace an exact quota with the rounded
	// value in the form, and overwrite rules that someone else has set since the preview.
	changes := map[string]string{}
	for _, name := range ruleFields(query) {
		value := strings.Join(strings.Fields(query.Get(name)), " ")
		if value != page.Values[name] {
			page.Values[name] = value
			changes[name] = value
		}
	}

	isUnchanged := page.Exists && len(changes) == 0
	if page.Scoped && !isUnchanged {
		changes["tags"] = page.Tags
	}
	if !page.Scoped && query.Has("remove") {
		changes = map[string]string{"remove": "yes"}
	}

	page.Preview, err = p.preview(r, s, page, changes)
	return page, err
}

// ruleFields returns the names of the rules that a form can change.
func ruleFields(form url.Values) []string {
	if form.Has("tags") {
		return client.KeepNames
	}
	return client.RuleNames
}

// storedForm returns the form that the URL asks for, filled in with the current rules.
func (p policyPages) storedForm(r *http.Request, s *httpguard.Session) (html.PolicyForm, error) {
	query := r.URL.Query()
	page := html.PolicyForm{
		Pattern: strings.TrimSpace(query.Get("pattern")),
		Scoped:  query.Has("tags"),
		Tags:    client.RetentionRule{Tags: splitNames(query.Get("tags"))}.Scope(),
		Values:  map[string]string{},
	}

	if err := images.CheckPolicyPattern(page.Pattern); err != nil {
		return html.PolicyForm{}, err
	}

	namespace, err := s.ChooseNamespace(strings.TrimSpace(query.Get("namespace")), page.Pattern)
	if err != nil {
		return html.PolicyForm{}, err
	}
	page.Namespace = string(namespace)

	policies, err := admin.CallFromPage(p.admin, s.Request, r, client.ListPolicies, client.None{})
	if err != nil {
		return html.PolicyForm{}, err
	}

	covering := fsm.PatternsOf(oci.Repo(page.Pattern))
	for _, policy := range policies {
		if policy.Pattern == page.Pattern && policy.Namespace == page.Namespace {
			fillPolicyForm(&page, policy)
		} else if slices.Contains(covering, policy.Pattern) {
			page.Others = append(page.Others, policyRow(s, policy))
		}
	}
	return page, nil
}

// fillPolicyForm copies the part of a stored policy that a form edits into the form.
func fillPolicyForm(page *html.PolicyForm, policy client.Policy) {
	var edited []client.Rule
	for _, scoped := range policy.Retention {
		row := html.ScopedRule{Tags: scoped.Scope(), Rules: client.RulesOf(scoped.Unscoped())}
		page.Retention = append(page.Retention, row)

		if row.Tags == page.Tags {
			edited = row.Rules
		}
	}

	if !page.Scoped {
		policy.Retention = nil
		edited = client.RulesOf(policy)
	}

	page.Exists = !page.Scoped || len(edited) > 0
	for _, rule := range edited {
		page.Values[rule.Name] = rule.Value()
	}
}

// preview does a dry run of a policy change. See html.Preview for the meaning of changes.
func (p policyPages) preview(
	r *http.Request, s *httpguard.Session, page html.PolicyForm, changes map[string]string,
) (*html.Preview, error) {
	form := url.Values{"pattern": {page.Pattern}, "namespace": {page.Namespace}}
	for name, value := range changes {
		form.Set(name, value)
	}

	policy, err := parsePolicy(form)
	if err != nil {
		return nil, err
	}

	test := client.PolicyTest{Policy: policy, Remove: form.Has("remove")}
	effect, err := admin.CallFromPage(p.admin, s.Request, r, client.TestPolicy, test)
	if err != nil {
		return nil, err
	}
	return previewOf(changes, effect), nil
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
	policy, err := parsePolicy(r.PostForm)
	if err != nil {
		return err
	}

	var effect client.PolicyEffect
	if r.PostForm.Has("remove") {
		effect, err = admin.CallFromPage(p.admin, request.Of(w), r, client.RemovePolicy, policy.Key())
	} else {
		effect, err = admin.CallFromPage(p.admin, request.Of(w), r, client.SetPolicy, policy)
	}
	if err != nil {
		return err
	}

	saved := slices.Concat(html.Say(html.SavedPolicy, policy.Pattern), rulesNotice(effect.RuleChange))
	if effect.UntaggedStay {
		saved = append(saved, html.Say(html.UntaggedStay)...)
	}

	html.SetNotice(w, slices.Concat(saved, fallbackNotice(effect.Fallbacks...)))
	return nil
}

// fallbackNotice warns that clients can bypass a signature policy for the images of the given upstreams, if any.
func fallbackNotice(upstreams ...string) html.Notice {
	if len(upstreams) == 0 {
		return nil
	}
	return slices.Concat(listNotice(html.ClientsFallBack, upstreams), html.Say(html.PreventFallback))
}

// parsePolicy converts a form into a policy change. An empty field removes its rule, and an absent field leaves its
// rule unchanged. A form with the field "tags" changes only the retention rule for those tags.
func parsePolicy(form url.Values) (client.Policy, error) {
	policy := client.Policy{Pattern: form.Get("pattern"), Namespace: form.Get("namespace")}
	for _, field := range policy.Fields() {
		if err := parseRule(form, field); err != nil {
			return client.Policy{}, err
		}
	}

	for _, name := range ruleFields(form) {
		if form.Has(name) && len(splitNames(form.Get(name))) == 0 {
			policy.Unset = append(policy.Unset, name)
		}
	}

	if form.Has("tags") {
		rule := policy.ScopedTo(splitNames(form.Get("tags")))
		policy = client.Policy{Pattern: policy.Pattern, Namespace: policy.Namespace, Retention: []client.RetentionRule{rule}}
	}
	return policy, nil
}

// parseRule stores the value of a form field in its rule.
func parseRule(form url.Values, field client.RuleField) (err error) {
	switch value := field.Value.(type) {
	case *string:
		*value = form.Get(field.Name)
	case *[]string:
		*value = splitNames(form.Get(field.Name))
	case *bool:
		*value = form.Get(field.Name) != ""
	case *int:
		*value, err = parseCount(form, field.Name)
	case *int64:
		*value, err = parseSize(form, field.Name)
	}
	return err
}

// parseCount reads a positive number from a form field. It returns 0 if the field is empty.
func parseCount(form url.Values, field string) (int, error) {
	text := form.Get(field)
	if text == "" {
		return 0, nil
	}

	count, err := strconv.ParseInt(text, 10, 32)
	if err != nil || count <= 0 {
		return 0, model.Blamef(field,
			apierr.New(http.StatusBadRequest, apierr.Invalid, "%s %.40q: want a number above zero", field, text),
			"want a number above zero")
	}
	return int(count), nil
}

// parseSize reads a positive size from a form field, and returns it in bytes. It returns 0 if the field is empty.
func parseSize(form url.Values, field string) (int64, error) {
	text := form.Get(field)
	if text == "" {
		return 0, nil
	}

	size, err := units.ParseQuota(text)
	if err != nil {
		return 0, model.Blamef(field,
			apierr.New(http.StatusBadRequest, apierr.Invalid, "%s %.40q: %v", field, text, err), "%v", err)
	}
	return size, nil
}

// rulesNotice lists the policy rules that have stopped or started to apply, so that a form never removes a protection
// without telling the visitor.
func rulesNotice(change client.RuleChange) html.Notice {
	describe := func(rules []client.Rule) []string {
		var texts []string
		for _, rule := range rules {
			texts = append(texts, rule.String())
		}
		return texts
	}

	return slices.Concat(
		html.ReadersNotice(change.NewReaders),
		listNotice(html.RulesEnded, describe(change.Ended)),
		listNotice(html.RulesBegan, describe(change.Began)),
	)
}
