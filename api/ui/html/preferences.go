package html

import (
	"cmp"
	"net/http"
	"slices"
	"strings"
)

// Preferences holds a visitor's display settings, which are stored in cookies and apply to every page.
type Preferences struct {
	// Language is "en" or "ko".
	Language string
	// Theme is "light" or "dark". With any other value, pages follow the operating system's theme.
	Theme string
	// Keys is "off" if the visitor has disabled keyboard shortcuts.
	Keys string
}

// languages lists the supported languages. The first one is the default.
var languages = []string{"en", "ko"}

// choices maps each preference to its allowed values. A preference is stored in a cookie named "pier-NAME".
var choices = map[string][]string{
	"language": languages,
	"theme":    {"system", "light", "dark"},
	"keys":     {"on", "off"},
}

// PreferencesOf reads the visitor's preferences from the request's cookies, ignoring invalid values. If the visitor
// hasn't chosen a language, PreferencesOf uses the browser's language, or English if that isn't supported.
func PreferencesOf(r *http.Request) Preferences {
	return Preferences{
		Language: cmp.Or(readPreference(r, "language"), browserLanguage(r)),
		Theme:    readPreference(r, "theme"),
		Keys:     readPreference(r, "keys"),
	}
}

// readPreference returns the value of a preference's cookie, or "" if the cookie is missing or invalid.
func readPreference(r *http.Request, name string) string {
	cookie, err := r.Cookie("pier-" + name)
	if err != nil || !slices.Contains(choices[name], cookie.Value) {
		return ""
	}
	return cookie.Value
}

// browserLanguage returns the first supported language in the Accept-Language header, or else the default language.
func browserLanguage(r *http.Request) string {
	for entry := range strings.SplitSeq(r.Header.Get("Accept-Language"), ",") {
		// An entry looks like "en-US;q=0.8". The region and the weight are ignored.
		tag, _, _ := strings.Cut(strings.TrimSpace(entry), ";")
		language, _, _ := strings.Cut(tag, "-")
		if slices.Contains(languages, language) {
			return language
		}
	}
	return languages[0]
}

// SetPreferences stores each valid preference from a posted form in a cookie that lasts a year. The caller must have
// parsed the form into r.PostForm.
func SetPreferences(w http.ResponseWriter, r *http.Request) {
	for name, allowed := range choices {
		value := r.PostForm.Get(name)
		if !slices.Contains(allowed, value) {
			continue
		}

		http.SetCookie(w, &http.Cookie{
			Name:     "pier-" + name,
			Value:    value,
			Path:     "/",
			MaxAge:   365 * 24 * 3600,
			HttpOnly: true,
			SameSite: http.SameSiteLaxMode,
		})
	}
}
