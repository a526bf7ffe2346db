package html

import (
	"errors"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"pier/api/client"
	"pier/test/kit/tier"
)

func loadKorean(t *testing.T) *locale {
	t.Helper()

	korean, err := loadLocale("ko")
	if err != nil {
		t.Fatal(err)
	}
	return korean
}

// formatOf returns the string that an expression produces, with %s in place of each variable part.
func formatOf(e ast.Expr) string {
	switch e := e.(type) {
	case *ast.BasicLit:
		text, err := strconv.Unquote(e.Value)
		if err == nil {
			return regexp.MustCompile(`%[.\d]*[a-z]`).ReplaceAllString(text, "%s")
		}
	case *ast.BinaryExpr:
		return formatOf(e.X) + formatOf(e.Y)
	}
	return "%s"
}

// TestMessagesHaveKorean scans the Go source for messages. Every text of a doctor finding needs a Korean translation,
// and every translation must be in use. The findings of `pier storage fsck` are exempt, because no page shows them.
func TestMessagesHaveKorean(t *testing.T) {
	korean := loadKorean(t)
	used := map[string]bool{}
	makesFinding := regexp.MustCompile(`client\.(Warning|Problem)\(`)
	prose := regexp.MustCompile(`[a-z] [a-z%=]`)

	read := func(path string, d fs.DirEntry, err error) error {
		if err != nil || filepath.Ext(path) != ".go" || strings.HasSuffix(path, "_test.go") ||
			strings.HasPrefix(path, "../../../api/ui/html/") {
			return err
		}

		source, err := os.ReadFile(path)
		if err != nil {
			return err
		}

		file, err := parser.ParseFile(token.NewFileSet(), path, source, 0)
		name := filepath.Base(path)
		finds := name == "exposure.go" || name != "fsck.go" && makesFinding.Match(source)
		ast.Inspect(file, func(n ast.Node) bool {
			switch n := n.(type) {
			case *ast.AssignStmt:
				variable, ok := n.Lhs[0].(*ast.Ident)
				return !ok || variable.Name != "check" // The name of a check is not translated.
			case *ast.CallExpr:
				f, ok := n.Fun.(*ast.SelectorExpr)
				// No page shows the texts of these calls.
				return !ok || !slices.Contains([]string{"Fine", "Warn", "logFailure"}, f.Sel.Name)
			case *ast.BinaryExpr:
				if n.Op != token.ADD {
					return true
				}
			case *ast.BasicLit:
			default:
				return true
			}

			format := formatOf(n.(ast.Expr))
			used[format] = true
			if finds && prose.MatchString(format) && korean.Messages[format] == "" {
				tier.Untranslated(t, "%s: %q has no Korean translation", path, format)
			}
			return false
		})
		return err
	}

	for _, root := range []string{"api", "cluster", "cmd/pier/doctor", "fsm", "images", "internal"} {
		if err := filepath.WalkDir("../../../"+root, read); err != nil {
			t.Fatal(err)
		}
	}

	for format, translation := range korean.Messages {
		if !used[format] {
			t.Errorf("the message %q has a Korean translation, but no code uses it", format)
		}

		values := []any{"1", "2", "3", "4"}[:strings.Count(format, "%s")]
		want := fmt.Sprintf(translation, values...)
		if got := korean.translate(fmt.Sprintf(format, values...)); got != want || strings.Contains(want, "%!") {
			t.Errorf("%q is %q in Korean, want %q", format, got, want)
		}
	}
}

func TestFindingsAreTranslatedFromTheirValues(t *testing.T) {
	l := &locale{
		Messages: map[string]string{"%s fails: %s": "%[2]s (%[1]s)", "mode %s": "MODE %s", "timed out": "TIMEOUT"},
		formats:  []string{"%s fails: %s"},
	}

	for want, text := range map[string]client.Text{
		"two\nlines (100%)": client.Textf("%s fails: %s", "100%", "two\nlines"),
		"MODE 0644 (a)":     client.Textf("%s fails: %s", "a", client.Textf("mode %04o", 0o644)),
		"TIMEOUT (a)":       client.Textf("%s fails: %s", "a", errors.New("timed out")),
		"unknown format 7":  client.Textf("unknown format %d", 7),
	} {
		finding := client.Warning("check", text, "")
		if got := l.translateFinding(finding.Message, finding.MessageText); got != want {
			t.Errorf("%q was translated to %q, want %q", finding.Message, got, want)
		}
	}

	if got := l.translateFinding("a fails: b", nil); got != "b (a)" {
		t.Errorf("a finding without values was translated to %q, want \"b (a)\"", got)
	}
}

// terminalOnly matches the commands whose work no page can do. Adding the first user is one of them.
var terminalOnly = regexp.MustCompile(`pier (apply|backup|doctor|init|setup|storage|audit events|scan run|` +
	`access (enable|provider)|image in-use set|webhook set --header-file|user add( NAME|\x60)|` +
	`cluster (acme|compact|finalize|invite\x60|recover|rejoin|remove|secret|serve-stale))`)

// The Korean locale lists the messages that pages are known to show, including all findings of the doctor.
func TestPagesRecommendNoCommandForWhatTheyCanDo(t *testing.T) {
	korean := loadKorean(t)
	english, err := loadLocale("en")
	if err != nil {
		t.Fatal(err)
	}

	for format := range english.Messages {
		if korean.Messages[format] == "" {
			tier.Untranslated(t, "en.json rewords %q, but ko.json doesn't", format)
		}
	}

	for _, format := range slices.Concat(korean.formats, slices.Collect(maps.Keys(korean.Texts))) {
		for _, l := range []*locale{english, korean} {
			shown := l.translate(strings.ReplaceAll(format, "%s", "x"))
			if strings.Contains(terminalOnly.ReplaceAllString(shown, ""), "`pier ") || strings.Contains(shown, "%!") {
				t.Errorf("a page shows %q, want a wording in locales/ that names the page for the task", shown)
			}
		}
	}
}
