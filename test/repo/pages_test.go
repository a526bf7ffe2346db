package repo

import (
	"go/ast"
	"go/types"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

var (
	codeBlock = regexp.MustCompile("(?ms)^ *```.*?^ *```")
	// codeSpan matches text in backticks, and the Go file to which that text links, if any.
	codeSpan = regexp.MustCompile("`([^`]+)`(?:\\]\\(([^)]+\\.go)\\))?")

	fileName = regexp.MustCompile(`^([\w.*-]+(/[\w.*-]+)+|[\w.*-]+\.(go|md|yml)|[a-z]+\.(json|yaml))$`)
	// goName matches a name, such as Sync.Ensure, and the arguments that may follow it.
	goName = regexp.MustCompile(`^([A-Za-z]\w*(?:\.[A-Za-z]\w*)*)(?:\(.*\))?$`)
	// placeholder matches a word in capitals, such as NOUN or an environment variable.
	placeholder = regexp.MustCompile(`\b[A-Z][A-Z0-9_]{2,}\b`)
)

// foreignNames look like files or Go names on the contributors' pages, but aren't part of this commit.
var foreignNames = []string{
	".build/screenshots", ".build/site", "origin/main", "testing/synctest", "time.Sleep",
	"t.Skip",        // This skips no test. CONTRIBUTING.md names the call in order to forbid it.
	"TestDurations", // The walk-through in CONTRIBUTING.md starts from an old commit.
}

// The pages for contributors must not send their readers to code that has moved or is gone. A name that links to a Go
// file must be declared in that file.
func TestContributorsPagesNameOnlyWhatExists(t *testing.T) {
	root := moduleRoot(t)
	code := newCodeIndex(repositoryFiles(t, root), sources(t, root))

	pages := findFiles(t, filepath.Join(root, "docs", "contributing"), ".md")
	pages = append(pages, filepath.Join(root, "ARCHITECTURE.md"), filepath.Join(root, "CONTRIBUTING.md"))

	for _, page := range pages {
		name, err := filepath.Rel(root, page)
		must(t, err)

		for _, missing := range code.missingFrom(name, readFile(t, page)) {
			t.Errorf("%s names %s, which doesn't exist; correct the page, or add the name to foreignNames", name, missing)
		}
	}
}

func TestMissingFilesAndNamesAreFound(t *testing.T) {
	code := newCodeIndex([]string{"a/b/one.go", "a/b/two.go"}, []source{
		parse(t, "a/b/one.go", "package b\ntype Log struct{ Size int }\nfunc (l *Log) Append() {}\nconst maxSize = 1"),
		parse(t, "a/b/two.go", "package b\nfunc TestLog() {}"),
	})

	for text, exists := range map[string]bool{
		"`a/b`, `a/b/one.go`, `b/*.go` and `two.go`":           true,
		"`b.Log`, `Log.Size`, `b.Log.Append` and `Append(x)`":  true,
		"`maxSize`, `TestLog` and [`Log.Append`](../b/one.go)": true,
		"`make test`, `gated`, `FULL_TESTS` and `a/NOUN.go`":   true,
		"```\n`Gone`\n```": true,

		"`a/c`":                       false,
		"`a/one.go`":                  false,
		"`three.go`":                  false,
		"`minSize`":                   false,
		"`TestGone`":                  false,
		"`b.Append`":                  false,
		"`Log.TestLog`":               false,
		"[`Log.Append`](../b/two.go)": false,
		"[`gone`](../b/two.go)":       false,
	} {
		if missing := code.missingFrom("a/docs/page.md", text); (len(missing) == 0) != exists {
			t.Errorf("what is missing from %q = %v, want everything to exist: %t", text, missing, exists)
		}
	}
}

// codeIndex knows the repository's files and Go declarations.
type codeIndex struct {
	files []string
	// declared maps each way to write a name, such as Ensure, Sync.Ensure and blobsync.Sync.Ensure, to its files.
	declared map[string][]string
}

func newCodeIndex(files []string, all []source) codeIndex {
	code := codeIndex{files: files, declared: map[string][]string{}}

	for _, s := range all {
		for _, name := range declarations(s.file) {
			spellings := []string{name, s.file.Name.Name + "." + name}
			if _, member, ok := strings.Cut(name, "."); ok {
				spellings = append(spellings, member)
			}

			for _, spelling := range spellings {
				code.declared[spelling] = append(code.declared[spelling], s.path)
			}
		}
	}

	return code
}

// declarations returns the top-level names of a file. Methods and fields have the form Type.Name.
func declarations(file *ast.File) []string {
	var names []string
	add := func(prefix string, idents ...*ast.Ident) {
		for _, ident := range idents {
			names = append(names, prefix+ident.Name)
		}
	}

	var owner string // the prefix for the fields of the latest type
	ast.Inspect(file, func(node ast.Node) bool {
		switch n := node.(type) {
		case *ast.FuncDecl:
			add(receiverPrefix(n), n.Name)
		case *ast.ValueSpec:
			add("", n.Names...)
		case *ast.Field:
			add(owner, n.Names...)
		case *ast.TypeSpec:
			add("", n.Name)
			owner = n.Name.Name + "."
			return true
		default:
			return true
		}
		return false
	})

	return names
}

// receiverPrefix returns the name of a method's type followed by a dot, or "" for a function.
func receiverPrefix(function *ast.FuncDecl) string {
	if function.Recv == nil {
		return ""
	}

	receiver := strings.TrimPrefix(types.ExprString(function.Recv.List[0].Type), "*")
	name, _, _ := strings.Cut(receiver, "[")
	return name + "."
}

// missingFrom returns the files and Go names that a page mentions, but that don't exist. It ignores code blocks, and
// single words in lowercase, which are often no Go names.
func (c codeIndex) missingFrom(page, text string) []string {
	var missing []string

	for _, span := range codeSpan.FindAllStringSubmatch(codeBlock.ReplaceAllString(text, ""), -1) {
		word, link := span[1], span[2]
		name := goName.FindStringSubmatch(word)

		exists := true
		switch {
		case slices.Contains(foreignNames, word) || placeholder.MatchString(word):
		case fileName.MatchString(word):
			exists = c.hasFile(word)
		case name != nil && link != "":
			exists = slices.Contains(c.declared[name[1]], path.Join(path.Dir(page), link))
		case name != nil && strings.ContainsAny(name[1], ".ABCDEFGHIJKLMNOPQRSTUVWXYZ"):
			exists = len(c.declared[name[1]]) > 0
		}

		if !exists {
			missing = append(missing, strings.TrimSpace(word+" "+link))
		}
	}

	return missing
}

// hasFile reports whether a pattern matches consecutive elements of some file's path, so that a page can leave out the
// directory that it is talking about.
func (c codeIndex) hasFile(pattern string) bool {
	elements := strings.ReplaceAll(regexp.QuoteMeta(pattern), `\*`, `[^/]*`)
	return slices.ContainsFunc(c.files, regexp.MustCompile(`(^|/)`+elements+`(/|$)`).MatchString)
}
