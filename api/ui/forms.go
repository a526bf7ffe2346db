package ui

import (
	"net/http"
	"net/url"
	"strings"

	"pier/api/access/auth"
	"pier/api/access/httpguard"
	"pier/api/admin"
	"pier/api/client"
	"pier/api/request"
	"pier/api/ui/html"
)

// form returns a handler that reads a posted form, calls submit, and redirects to the path in the form's "to" field.
// If the change leaves something to do, a page says so first. If submit fails, the visitor gets the form back.
func (p *UI) form(submit func(w http.ResponseWriter, r *http.Request) error) http.Handler {
	return request.Handle(func(w http.ResponseWriter, r *http.Request) error {
		if err := httpguard.ReadForm(w, r); err != nil {
			return p.failForm(w, r, err)
		}
		if err := submit(w, r); err != nil {
			return p.failForm(w, r, err)
		}

		if len(request.Of(w).Advice) > 0 && !request.Of(w).Answered() {
			return p.write(w, r, http.StatusOK, nil, html.Advice{})
		}

		// Some forms send their own response, for example to display a new secret that no later page could show.
		if !request.Of(w).Answered() {
			redirect(w, r, r.PostForm.Get("to"))
		}
		return nil
	})
}

// failForm responds to a failed form submission. A rejected login gets the login form again, with the reason.
func (p *UI) failForm(w http.ResponseWriter, r *http.Request, err error) error {
	response := request.Of(w).RecordError(r, err)
	isRejectedLogin := r.URL.Path == "/-/login" && response.Status < http.StatusInternalServerError
	if !isRejectedLogin {
		return p.fail(w, r, nil, err)
	}

	reason := response.Message
	if response.Status == http.StatusUnauthorized && reason == auth.ErrWrongLogin.Error() {
		reason = "Wrong name or password."
	}
	return p.showLogin(w, r, response.Status, reason)
}

// mayChangeSettings reports whether a page offers the forms that owners and administrators share.
func mayChangeSettings(s *httpguard.Session) bool {
	return s.Stale == nil && (s.IsAdmin() || len(s.Namespaces()) > 0)
}

// submit returns the handler for a form that makes a single admin API call. parse builds the request from the form.
func (p *UI) submit[In, Out any](call client.Call[In, Out], parse func(url.Values) In) http.Handler {
	return p.form(func(w http.ResponseWriter, r *http.Request) error {
		_, err := admin.CallFromPage(p.admin, request.Of(w), r, call, parse(r.PostForm))
		return err
	})
}

// submitWithNotice is like submit, but also shows a notice about the result on the next page. The notice function can
// redirect the visitor elsewhere by setting the form's "to" field.
func submitWithNotice[In, Out any](
	p *UI, call client.Call[In, Out], parse func(url.Values) In, notice func(url.Values, In, Out) html.Notice,
) http.Handler {
	return p.form(func(w http.ResponseWriter, r *http.Request) error {
		req := parse(r.PostForm)
		result, err := admin.CallFromPage(p.admin, request.Of(w), r, call, req)
		if err != nil {
			return err
		}

		html.SetNotice(w, notice(r.PostForm, req, result))
		return nil
	})
}

// redirect sends the visitor to the given path, or to the home page if the path isn't a safe redirect target.
func redirect(w http.ResponseWriter, r *http.Request, to string) {
	if !isLocal(to) {
		to = "/"
	}
	http.Redirect(w, r, to, http.StatusSeeOther)
}

// isLocal reports whether path is a safe target for the redirect after a form. It must stay on this site, and must not
// lead to the login or logout page.
func isLocal(path string) bool {
	// Browsers read "//host" as another site. They also treat backslashes as slashes, and ignore tabs and newlines.
	mayLeaveSite := !strings.HasPrefix(path, "/") || strings.HasPrefix(path, "//") || strings.ContainsAny(path, "\\\r\n\t")
	return !mayLeaveSite && !strings.HasPrefix(path, "/-/log")
}

// splitNames splits a list of names that are separated by commas or spaces.
func splitNames(text string) []string {
	return strings.FieldsFunc(text, func(c rune) bool { return c == ',' || c == ' ' })
}
