package cli

import (
	"slices"
	"strings"
	"testing"
)

func TestListMatchingWorksWithOldNodes(t *testing.T) {
	// A node of version 0.1.0 takes everything before a final ** literally.
	oldNode := func(text string) ([]string, error) {
		prefix, isPrefix := strings.CutSuffix(text, "**")
		names := []string{"other/app", "team-a", "team-a/app"}

		return slices.DeleteFunc(names, func(name string) bool {
			return !isPrefix || !strings.HasPrefix(name, prefix)
		}), nil
	}

	got, err := ListMatching("team-*/**", oldNode, func(name string) string { return name })
	if err != nil || !slices.Equal(got, []string{"team-a/app"}) {
		t.Errorf("got %q, %v", got, err)
	}
}
