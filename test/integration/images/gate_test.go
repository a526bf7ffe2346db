package images_test

import (
	"context"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"pier/fsm"
)

// Each command has exactly one way into the log: through the Gate's rules if it adds content, and otherwise directly.
func TestGateHasRulesForExactlyTheCommandsThatAddContent(t *testing.T) {
	// The tests of package fsm require such a file for every command.
	examples, err := filepath.Glob("../../../fsm/testdata/formats/command-*")
	if err != nil || len(examples) == 0 {
		t.Fatalf("found no examples of commands (error: %v)", err)
	}

	withStandalone(t, func(ctx context.Context, s standalone) {
		for _, example := range examples {
			data, err := os.ReadFile(example)
			s.must(err)
			_, cmd, err := fsm.Decode(data)
			s.must(err)

			addsContent := fsm.TraitsOf(cmd).Has(fsm.AddsContent)

			_, err = s.Gate.ProposeContent(ctx, s.caller, cmd)
			if hasRules := !mentions(err, "the Gate has no rules"); hasRules != addsContent {
				t.Errorf("the Gate has rules for %T: %t, want %t (error: %v)", cmd, hasRules, addsContent, err)
			}

			err = s.Gate.CheckTags(ctx, s.caller, cmd)
			if knowsTags := !mentions(err, "the Gate has no rules"); knowsTags != addsContent {
				t.Errorf("the Gate knows the tags of %T: %t, want %t (error: %v)", cmd, knowsTags, addsContent, err)
			}

			if !addsContent {
				continue
			}
			if _, err := s.Log.Propose(ctx, s.caller, cmd); !mentions(err, "Gate.ProposeContent") {
				t.Errorf("proposing %T directly = %v, want an error because it bypasses the Gate", cmd, err)
			}
		}
	})
}

func mentions(err error, text string) bool { return err != nil && strings.Contains(err.Error(), text) }
