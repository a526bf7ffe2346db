package html

import (
	"cmp"
	"embed"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"

	"pier/api/client"
)

//go:embed locales
var localeFiles embed.FS

// locale holds the translations for one language, as read from locales/LANGUAGE.json. Any text without a translation
// stays in English.
//
// Messages are written for the command line. If one recommends a command whose work a page can do, its translations
// name that page instead. English is the source language, so en.json has only these messages, and those that would
// read badly below a field.
type locale struct {
	// Texts maps each English string in the templates to its translation.
	Texts map[string]string `json:"texts"`
	// Messages translates API errors and the findings of `pier doctor`. Each key is the English format, with %s in
	// place of every value.
	Messages map[string]string `json:"messages"`
	// Predicates translates the sentences of the Activity page. It has the same keys, and the same alternatives, as the
	// predicates table. In Korean, each alternative ends with a verb stem, which Grammar completes.
	Predicates map[string]string `json:"predicates"`
	Grammar    grammar           `json:"grammar"`

	// formats lists the keys of Messages with the longest first, so that the most specific format matches a message.
	formats []string
	// isEnglish reports that a message without an entry is already in the right language.
	isEnglish bool
}

// grammar turns a translated predicate into a sentence.
type grammar struct {
	// User, Address and Retention are the grammatical subjects used for a named user, an anonymous client and a
	// retention policy.
	User      string `json:"user"`
	Address   string `json:"address"`
	Retention string `json:"retention"`
	// Succeeded and Refused are formats that take the subject and the predicate.
	Succeeded string `json:"succeeded"`
	Refused   string `json:"refused"`
}

func loadLocale(language string) (*locale, error) {
	l := &locale{isEnglish: language == "en"}

	name := "locales/" + language + ".json"
	data, err := localeFiles.ReadFile(name)
	if err != nil {
		return nil, err
	}
	if err := json.Unmarshal(data, l); err != nil {
		return nil, fmt.Errorf("parse %s: %w", name, err)
	}

	l.formats = slices.SortedFunc(maps.Keys(l.Messages), func(a, b string) int {
		return cmp.Or(cmp.Compare(len(b), len(a)), cmp.Compare(a, b))
	})
	return l, nil
}

// translate translates an English string, and then formats it with the values, if there are any.
func (l *locale) translate(text string, values ...any) string {
	translation, ok := l.Texts[text]
	if !ok {
		translation = l.translateError(text)
	}

	if len(values) == 0 {
		return translation
	}
	return fmt.Sprintf(translation, values...)
}

// translateFinding translates the message or the remedy of a finding. english is the formatted message, and text is the
// same message split into a format and values. text is nil for constant strings and error messages.
func (l *locale) translateFinding(english string, text *client.Text) string {
	if text == nil || len(text.Values) == 0 {
		return l.translateError(english)
	}

	format, ok := l.Messages[text.Format]
	if !ok && !l.isEnglish {
		return english
	}
	format = cmp.Or(format, text.Format) // A value may quote a command even if the format doesn't.

	values := make([]any, len(text.Values))
	for i, value := range text.Values {
		values[i] = l.translateFinding(value.String(), &value)
	}
	return fmt.Sprintf(format, values...)
}

// translateError translates an error message that is already formatted. It recovers the values by matching the message
// against the known formats.
func (l *locale) translateError(message string) string {
	if translation, ok := l.Messages[message]; ok {
		return translation
	}

	for _, format := range l.formats {
		if values, ok := valuesOf(format, message); ok {
			return l.fill(l.Messages[format], values)
		}
	}
	return message
}

// fill inserts values into a translated format. A value can itself be an error message, so it is translated too.
func (l *locale) fill(format string, values []string) string {
	translated := make([]any, len(values))
	for i, value := range values {
		translated[i] = l.translateError(value)
	}
	return fmt.Sprintf(format, translated...)
}

// valuesOf reports whether message has the given format, and returns the text that stands in place of each %s.
func valuesOf(format, message string) ([]string, bool) {
	// Most formats fail this cheap check, and every text of a page is compared with all of them.
	if head, _, _ := strings.Cut(format, "%s"); !strings.HasPrefix(message, head) {
		return nil, false
	}

	// The terminator makes a trailing %s extend to the end of the message.
	const terminator = "\n"
	literals := strings.Split(format+terminator, "%s")

	rest, ok := strings.CutPrefix(message+terminator, literals[0])
	if !ok {
		return nil, false
	}

	var values []string
	for _, literal := range literals[1:] {
		value, after, found := strings.Cut(rest, literal)
		if !found {
			return nil, false
		}
		values = append(values, value)
		rest = after
	}
	return values, rest == ""
}
