package repo

import (
	"path/filepath"
	"regexp"
	"testing"
)

// The manual's test runs the recipe in the guide, so the README must have the same one.
func TestReadmeHasTheDockerRecipeOfTheGuide(t *testing.T) {
	recipeIn := func(page string) string {
		recipe := regexp.MustCompile(`(?s)make image\n.*?` + "```")
		return recipe.FindString(readFile(t, filepath.Join(moduleRoot(t), page)))
	}

	got, want := recipeIn("README.md"), recipeIn("docs/guides/docker.md")
	if got != want || want == "" {
		t.Errorf("the README has the recipe\n%s\nwant that of the guide:\n%s", got, want)
	}
}
