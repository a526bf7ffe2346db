package html

import (
	"strings"
	"testing"
)

func TestListsSayNoFindingsOnlyIfThatIsCertain(t *testing.T) {
	renderer, err := New()
	if err != nil {
		t.Fatal(err)
	}

	for want, counts := range map[string]ImageCounts{
		"no findings":    {Scanned: 2},
		"not scanned":    {Unscanned: 2},
		"1 not scanned":  {Scanned: 2, Unscanned: 1},
		"1 other":        {Scanned: 2, Lower: 1},
		"be read":        {Scanned: 2, Unreadable: 1},
		"a scan failed":  {Scanned: 2, Failed: 1},
		"still counting": {Scanned: 2, Counting: true},
	} {
		list := Repositories{Rows: []Repository{{Name: "app", Images: counts}}}
		page, err := renderer.Render(Frame{Language: "en"}, list)
		if err != nil {
			t.Fatal(err)
		}

		text := string(page.Body)
		if !strings.Contains(text, want) {
			t.Errorf("with %+v, the list doesn't say %q", counts, want)
		}
		if want != "no findings" && strings.Contains(text, "no findings") {
			t.Errorf("with the counts %+v, the list says \"no findings\", want that text to be absent", counts)
		}
	}
}
