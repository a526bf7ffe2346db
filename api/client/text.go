package client

import (
	"fmt"
	"regexp"
)

// Text is an English message whose format is kept separate from its values, so that it can be translated.
type Text struct {
	// Format contains `%s` in place of each value. If there are no values, the format is the complete message.
	Format string `json:"format"`
	// Values lists the texts to substitute into the format, in order.
	Values []Text `json:"values,omitempty"`
}

// formatVerb matches the verbs that Textf supports, such as %s, %d and %04o.
var formatVerb = regexp.MustCompile(`%[.\d]*[a-z]`)

// Textf is like fmt.Sprintf, but returns a Text. The format needs one verb for each value, and must contain no other
// percent sign. A value may itself be a Text.
func Textf(format string, values ...any) Text {
	text := Text{Format: formatVerb.ReplaceAllString(format, "%s")}

	for i, verb := range formatVerb.FindAllString(format, len(values)) {
		value, isText := values[i].(Text)
		if !isText {
			value = Text{Format: fmt.Sprintf(verb, values[i])}
		}
		text.Values = append(text.Values, value)
	}
	return text
}

// String returns the message in English.
func (t Text) String() string {
	if len(t.Values) == 0 {
		return t.Format
	}

	values := make([]any, len(t.Values))
	for i, value := range t.Values {
		values[i] = value
	}
	return fmt.Sprintf(t.Format, values...)
}
