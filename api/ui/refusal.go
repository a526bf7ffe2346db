package ui

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"net/http"
	"net/url"
	"regexp"
	"slices"

	"pier/api/request"
	"pier/api/ui/html"
	"pier/fsm"
	"pier/internal/model"
	"pier/internal/oci"
)

// unkeptFields names the fields that a refused form doesn't get back: those that identify the form and the next
// page, confirmations, and passwords. readSettings removes the secrets that a request declares.
var unkeptFields = []string{"form", "form-page", "to", "confirmed", "current", "password", "again"}

// misplacedSecret matches the secrets that are easily pasted into a public field: a private key as PEM or as a JWK, and
// a URL with a password.
var misplacedSecret = regexp.MustCompile(`PRIVATE KEY-----|"d"\s*:\s*"|^\s*\w+://[^/\s]*@`)

// entered returns those values of a form that may be shown to the visitor again.
func entered(form url.Values) url.Values {
	kept := maps.Clone(form)
	maps.DeleteFunc(kept, func(name string, values []string) bool {
		return slices.Contains(unkeptFields, name) || misplacedSecret.MatchString(values[0])
	})
	return kept
}

// inputsOfErrors names the input behind the errors that can't blame one themselves, because they are also results of
// the replicated state.
var inputsOfErrors = map[error]string{
	oci.ErrNameInvalid:      "name",
	fsm.ErrRepoExists:       "name",
	fsm.ErrPrincipalExists:  "name",
	fsm.ErrDocumentExists:   "name",
	fsm.ErrPrincipalUnknown: "subject",
	fsm.ErrPolicyInvalid:    "pattern",
	oci.ErrTagInvalid:       "tag",
	fsm.ErrTagExists:        "tag",
	fsm.ErrTagImmutable:     "tag",
}

// explain returns the input that has caused an error, if any, and the problem to show. message is the API's message.
func explain(err error, message string) model.InputError {
	mistake := model.InputOf(err)
	mistake.Problem = cmp.Or(mistake.Problem, message)

	for known, input := range inputsOfErrors {
		if errors.Is(err, known) {
			mistake.Input = cmp.Or(mistake.Input, input)
		}
	}
	return mistake
}

type refusalKey struct{}

// refusalOf returns the refusal for which showFormAgain has requested a page, or nil for a visitor's own request.
func refusalOf(r *http.Request) *html.Refusal {
	refusal, _ := r.Context().Value(refusalKey{}).(*html.Refusal)
	return refusal
}

// showFormAgain responds to a refused form with the page that holds the form, and reports whether it has responded.
// Each form sends its ID in the field "form", and the address of its page in "form-page". showFormAgain runs that
// page's handler with an html.Refusal, and the templates in html/files/form.html render the values and the message.
//
// The address is untrusted. It can only select a handler that UI.page has made, which changes nothing and authorizes
// the visitor as usual. If that page fails, or no longer has the form, nothing is sent.
func (p *UI) showFormAgain(info *request.Info, r *http.Request, status int, mistake model.InputError) bool {
	values := submittedValues(r, status)
	page, err := url.ParseRequestURI(values.Get("form-page"))
	if err != nil {
		return false
	}

	refusal := &html.Refusal{
		Form:    values.Get("form"),
		Method:  r.Method,
		Values:  entered(values),
		Status:  status,
		Input:   mistake.Input,
		Message: mistake.Problem,
	}
	again := r.WithContext(context.WithValue(r.Context(), refusalKey{}, refusal))
	again.Method = http.MethodGet
	again.URL = page

	handler, _ := p.mux.Handler(again)
	if _, isPage := handler.(pageHandler); !isPage {
		return false
	}

	// The audit log must record the refused change, and not the calls that the page makes.
	change := info.Object
	p.mux.ServeHTTP(info, again)
	info.Object = change

	return info.Answered()
}

// submittedValues returns the fields of the form that a request has sent. A form that another site has posted is never
// parsed, so it has none. Neither has a search that the node has failed to run, because its page would fail again.
func submittedValues(r *http.Request, status int) url.Values {
	if r.Method == http.MethodGet && status < http.StatusInternalServerError {
		return r.URL.Query()
	}
	return r.PostForm
}
