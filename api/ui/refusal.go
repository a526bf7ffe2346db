package ui

import (
	"cmp"
	"context"
	"maps"
	"net/http"
	"net/url"
	"regexp"
	"slices"

	"pier/api/request"
	"pier/api/ui/html"
)

// unkeptFields names the fields that a refused form doesn't get back: those that say where the visitor comes from and
// goes to, confirmations, and passwords. readSettings removes the secrets that a request declares.
var unkeptFields = []string{"from", "to", "confirmed", "current", "password", "again"}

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

type refusalKey struct{}

// refusalOf returns the refusal for which showFormAgain has requested a page, or nil for a visitor's own request.
func refusalOf(r *http.Request) *html.Refusal {
	refusal, _ := r.Context().Value(refusalKey{}).(*html.Refusal)
	return refusal
}

// showFormAgain responds to a refused form with the page that holds the form, and reports whether it has found that
// page. It tries the page that the visitor came from, the one to which the form leads, and the form's own action.
//
// These addresses are untrusted. They can only select a handler that UI.page has made, which changes nothing and
// authorizes the visitor as usual. A form that another site has posted is never parsed, so it has no values to show.
func (p *UI) showFormAgain(info *request.Info, r *http.Request, status int, message string) bool {
	form := r.PostForm
	if r.Method == http.MethodGet && status < http.StatusInternalServerError {
		form = r.URL.Query()
	}
	if len(form) == 0 {
		return false
	}

	refusal := &html.Refusal{Method: r.Method, Action: r.URL.Path, Values: entered(form), Status: status, Message: message}
	again := r.WithContext(context.WithValue(r.Context(), refusalKey{}, refusal))
	again.Method = http.MethodGet

	// The audit log must record the refused change, and not the calls that the page makes.
	change := info.Object
	for _, address := range []string{cmp.Or(form.Get("from"), r.Referer()), form.Get("to"), r.URL.Path} {
		location, err := url.ParseRequestURI(address)
		if err != nil || info.Answered() {
			continue
		}

		again.URL = location
		handler, _ := p.mux.Handler(again)
		if _, isPage := handler.(pageHandler); isPage {
			p.mux.ServeHTTP(info, again)
		}
	}

	info.Object = change
	return info.Answered()
}
