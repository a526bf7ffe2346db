package ui

import (
	"net/http"
	"net/url"
	"strings"

	"pier/api/access"
	"pier/api/admin"
	"pier/api/apierr"
	"pier/api/auth"
	"pier/api/client"
	"pier/api/html"
	"pier/api/request"
)

// form returns the handler of a form. After submit it redirects to the page that the form's field "to" names.
func (p *UI) form(submit func(w http.ResponseWriter, r *http.Request) error) http.Handler {
	return request.Handle(func(w http.ResponseWriter, r *http.Request) error {
		err := access.ReadForm(w, r)
		if err == nil {
			err = submit(w, r)
		}
		if answer := apierr.From(err); err != nil && r.URL.Path == "/-/login" && answer.Status < 500 {
			reason := answer.Message
			if answer.Status == http.StatusUnauthorized && reason == auth.ErrWrongLogin.Error() {
				reason = "Wrong name or password."
			}
			return p.showLogin(w, r, answer.Status, reason)
		}
		if err != nil {
			return p.fail(w, r, nil, err)
		}
		if request.Of(w).Answered() {
			return nil // submit has shown a new secret, which no other page can show
		}
		redirect(w, r, r.PostForm.Get("to"))
		return nil
	})
}

// submit returns the handler of a form that makes one call of the admin API.
func submit[In, Out any](p *UI, call client.Call[In, Out], parse func(url.Values) In) http.Handler {
	return p.form(func(w http.ResponseWriter, r *http.Request) error {
		_, err := admin.CallFromPage(p.admin, request.Of(w), r, call, parse(r.PostForm))
		return err
	})
}

// submitWithNotice is like submit, and the next page says what the call did. To choose another page, say changes the
// field "to".
func submitWithNotice[In, Out any](
	p *UI, call client.Call[In, Out], parse func(url.Values) In, say func(url.Values, In, Out) html.Notice,
) http.Handler {
	return p.form(func(w http.ResponseWriter, r *http.Request) error {
		in := parse(r.PostForm)
		out, err := admin.CallFromPage(p.admin, request.Of(w), r, call, in)
		if err == nil {
			html.SetNotice(w, say(r.PostForm, in, out))
		}
		return err
	})
}

// redirect sends the visitor to a path, or to / if isLocal refuses the path.
func redirect(w http.ResponseWriter, r *http.Request, to string) {
	if !isLocal(to) {
		to = "/"
	}
	http.Redirect(w, r, to, http.StatusSeeOther)
}

// isLocal reports whether a browser may be sent to a path after a login or another form. The path must be on this site,
// and not the login page.
func isLocal(path string) bool {
	return strings.HasPrefix(path, "/") && !strings.HasPrefix(path, "//") && !strings.ContainsAny(path, "\\\r\n\t") &&
		!strings.HasPrefix(path, "/-/log")
}

func splitNames(text string) []string {
	return strings.FieldsFunc(text, func(c rune) bool { return c == ',' || c == ' ' })
}
