package markdown

import (
	"slices"
	"strings"
	"testing"

	"golang.org/x/net/html"
)

// examples maps Markdown input to a fragment that the rendered HTML must contain.
var examples = map[string]string{
	"# Get started!":                     `<h2 id="readme-get-started">Get started!</h2>`,
	"[up](#get-started)":                 `<a href="#readme-get-started">up</a>`,
	"see https://example.org":            `<a href="https://example.org" rel="nofollow noreferrer ugc">`,
	"**a** ~~b~~ `<c>`":                  "<strong>a</strong> <del>b</del> <code>&lt;c&gt;</code>",
	"| a |\n|--:|\n| b |":                `<td align="right">b</td>`,
	"![logo](https://example.org/a.png)": "<p>logo</p>",
	"[![ci](/a.png)](https://a.example)": `ugc">ci</a>`,
	"[a](javascript:alert(1))":           "<p>a</p>",
	"[a](java&#115;cript:alert(1))":      "<p>a</p>",
	"[a](/-/logout) [b](//example.org)":  "<p>a b</p>",
	"<javascript:alert(1)>":              "<p>javascript:alert(1)</p>",
	"<script>alert(1)</script>\n\na":     "<p>a</p>",
	"a <img src=x onerror=alert(1)>":     "<p>a <!--",
}

func TestRenderProducesSafeHTML(t *testing.T) {
	for source, want := range examples {
		if got := Render(source); !strings.Contains(string(got), want) {
			t.Errorf("%q becomes %q, which lacks %q", source, got, want)
		}
	}
}

func TestPathologicalInputIsRefused(t *testing.T) {
	many := func(text string) string { return strings.Repeat(text, 10_000) }

	for name, source := range map[string]string{
		"nested quotes":       many(">") + "a",
		"nested lists":        many("- ") + "a",
		"unclosed links":      many("[a]("),
		"unclosed comments":   "a" + many("<!--"),
		"mismatched emphasis": many("*a_ "),
		"a sparse table":      many("|a") + "\n" + many("|-") + many("\nb"),
		"escaped pipes":       "|a|\n|-|\n" + many("`\\|` "),
		"definitions":         many("[a]: b\n") + "c",
		"a repeated address":  "[a]: https://" + many("a") + strings.Repeat("\n\n[a]", 100),
	} {
		if got := Render(source); got != "" {
			t.Errorf("rendering %s produced %d bytes of HTML, want none", name, len(got))
		}
	}
}

func TestLongChartReadmeIsRendered(t *testing.T) {
	row := "| `image.pullPolicy` | The [pull policy](https://example.org) of the *main* container | `Always` |\n"
	source := "| Name | Description | Value |\n|---|---|---|\n" + strings.Repeat(row, 1000)

	if rows := strings.Count(string(Render(source)), "<tr>"); rows != 1001 {
		t.Errorf("the rendered table has %d rows, want 1001", rows)
	}
}

func FuzzRender(f *testing.F) {
	for source := range examples {
		f.Add(source)
	}

	elements := strings.Fields("a blockquote br code del em h2 h3 h4 h5 h6 hr li ol p pre strong " +
		"table tbody td th thead tr ul")

	f.Fuzz(func(t *testing.T, source string) {
		tokens := html.NewTokenizer(strings.NewReader(string(Render(source))))
		for tokens.Next() != html.ErrorToken {
			token := tokens.Token()
			if token.Type == html.TextToken || token.Type == html.CommentToken {
				continue
			}

			if !slices.Contains(elements, token.Data) || slices.ContainsFunc(token.Attr, isUnsafe) {
				t.Errorf("the HTML contains %s, want only allowed elements and attributes", token)
			}
		}
	})
}

func isUnsafe(attribute html.Attribute) bool {
	switch attribute.Key {
	case "href":
		return !externalURL.MatchString(attribute.Val) && !strings.HasPrefix(attribute.Val, "#"+idPrefix)
	case "id":
		return !strings.HasPrefix(attribute.Val, idPrefix)
	case "class":
		return !strings.HasPrefix(attribute.Val, "language-")
	}
	return !slices.Contains([]string{"align", "rel", "start", "title"}, attribute.Key)
}
