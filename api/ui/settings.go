package ui

import (
	"net/url"
	"strings"

	"pier/api/client"
)

// readSettings stores a form's values in a request. Forms never display secrets, so an empty one keeps its value.
// readSettings removes the secrets from the form, which the visitor gets back if the request is refused.
func readSettings(form url.Values, settings []client.Setting) {
	for _, s := range settings {
		text := strings.TrimSpace(form.Get(s.Name))
		if s.IsSecret() {
			form.Del(s.Name)
			if text == "" {
				continue
			}
		}

		switch value, _ := s.Get(); value.(type) {
		case bool:
			s.Set(form.Has(s.Name))
		case string:
			s.Set(text)
		case []string:
			s.Set(splitList(text, s.Syntax))
		}
	}
}

// splitList splits the text of a form field into the entries of a list.
func splitList(text string, syntax client.Syntax) (entries []string) {
	if syntax != client.Lines {
		return splitNames(text)
	}

	for line := range strings.Lines(text) {
		if entry := strings.TrimSpace(line); entry != "" {
			entries = append(entries, entry)
		}
	}
	return entries
}

// formValues returns the texts with which a form is filled in.
func formValues(namespace string, settings []client.Setting) map[string]string {
	values := map[string]string{"namespace": namespace}
	for _, s := range settings {
		// Any text would check a checkbox.
		value, _ := s.Get()
		isSwitchedOff := value == false

		if !s.IsSecret() && !isSwitchedOff {
			values[s.Name] = strings.Join(s.Entries(), " ")
		}
	}
	return values
}
