package html

import (
	"os"
	"strings"
	"testing"

	"pier/api/client"
)

// The form removes each rule for which it submits no value.
func TestPolicyFormHasAnInputForEachRule(t *testing.T) {
	template, err := os.ReadFile("files/policy.html")
	if err != nil {
		t.Fatal(err)
	}

	for _, rule := range client.RuleNames {
		if !strings.Contains(string(template), `$form.Field "`+rule+`"`) {
			t.Errorf("policy.html has no input for the rule %s", rule)
		}
	}
}
