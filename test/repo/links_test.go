package repo

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// Every relative link in a Markdown file must lead to an existing file and heading.
func TestMarkdownLinksResolve(t *testing.T) {
	pages := findFiles(t, "../..", ".md", "data")
	if len(pages) == 0 {
		t.Fatal("found no Markdown files")
	}

	link := regexp.MustCompile(`\]\(([^):#]*)(?:#([^)]+))?\)`)
	anchorsByPage := map[string]map[string]bool{}
	for _, page := range pages {
		for _, match := range link.FindAllStringSubmatch(readFile(t, page), -1) {
			checkLink(t, page, match[1], match[2], anchorsByPage)
		}
	}
}

// Every page of the manual must be listed in docs/README.md and in the navigation of mkdocs.yml, so that readers can
// find it by browsing.
func TestManualListsEveryPage(t *testing.T) {
	index := readFile(t, "../../docs/README.md")
	navigation := readFile(t, "../../mkdocs.yml")

	for _, path := range findFiles(t, "../../docs", ".md") {
		page := strings.TrimPrefix(path, "../../docs/")

		if page != "README.md" && !strings.Contains(index, "("+page+")") {
			t.Errorf("docs/README.md doesn't link to %s", page)
		}
		if !strings.Contains(navigation, ": "+page+"\n") {
			t.Errorf("the nav section of mkdocs.yml lacks %s", page)
		}
	}
}

// checkLink checks a link to file#anchor on a page. An empty file refers to the page itself. anchorsByPage caches
// the results of anchors.
func checkLink(t *testing.T, page, file, anchor string, anchorsByPage map[string]map[string]bool) {
	target := page
	if file != "" {
		target = filepath.Join(filepath.Dir(page), file)
	}

	if _, err := os.Stat(target); err != nil {
		t.Errorf("%s has a broken link: %v", page, err)
		return
	}

	if anchor == "" {
		return
	}

	if anchorsByPage[target] == nil {
		anchorsByPage[target] = anchors(t, target)
	}
	if !anchorsByPage[target][anchor] {
		t.Errorf("%s: %s has no heading #%s", page, target, anchor)
	}
}

// anchors returns the URL fragments of a page's headings. For example, "Secure it" becomes "secure-it".
func anchors(t *testing.T, page string) map[string]bool {
	heading := regexp.MustCompile(`(?m)^#+ (.+)`)
	punctuation := regexp.MustCompile(`[^\w -]`)

	found := map[string]bool{}
	for _, match := range heading.FindAllStringSubmatch(readFile(t, page), -1) {
		words := punctuation.ReplaceAllString(strings.ToLower(match[1]), "")
		found[strings.ReplaceAll(words, " ", "-")] = true
	}
	return found
}
