package html

import (
	"strings"
	"testing"

	"pier/api/client"
)

// The form removes each rule for which it submits no value.
func TestPolicyFormHasAnInputForEachRule(t *testing.T) {
	renderer, err := New()
	if err != nil {
		t.Fatal(err)
	}

	page, err := renderer.Render(Frame{Language: "en"}, PolicyForm{Pattern: "team/**"})
	if err != nil {
		t.Fatal(err)
	}

	for _, rule := range client.RuleNames {
		if got := strings.Count(string(page.Body), ` name="`+rule+`"`); got != 1 {
			t.Errorf("the form has %d inputs for the rule %s, want 1", got, rule)
		}
	}
}
