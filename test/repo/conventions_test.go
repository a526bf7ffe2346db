package repo

import (
	"errors"
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"io/fs"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
)

// source is a parsed Go file.
type source struct {
	// path is relative to the module's root, and uses forward slashes.
	path string
	// test is true for a _test.go file.
	test bool
	file *ast.File
	fset *token.FileSet
	text []byte
}

// isTestCode reports whether the file holds tests or their helpers.
func (s source) isTestCode() bool {
	return s.test || strings.HasPrefix(s.path, "test/")
}

// line formats a position as "path:line".
func (s source) line(pos token.Pos) string {
	return s.path + ":" + strconv.Itoa(s.fset.Position(pos).Line)
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func readFile(t *testing.T, name string) string {
	t.Helper()

	text, err := os.ReadFile(name)
	must(t, err)
	return string(text)
}

func moduleRoot(t *testing.T) string {
	t.Helper()

	root, err := filepath.Abs("../..")
	must(t, err)
	return root
}

// findFiles returns the paths of the files below root that have the given extension. It skips hidden directories and
// those named in skipDirs.
func findFiles(t *testing.T, root, extension string, skipDirs ...string) []string {
	t.Helper()

	var files []string
	err := filepath.WalkDir(root, func(name string, entry fs.DirEntry, err error) error {
		if err != nil {
			return err
		}

		skip := strings.HasPrefix(entry.Name(), ".") || slices.Contains(skipDirs, entry.Name())
		if entry.IsDir() && skip && name != root {
			return filepath.SkipDir
		}

		if !entry.IsDir() && filepath.Ext(name) == extension {
			files = append(files, name)
		}
		return nil
	})

	must(t, err)
	return files
}

func parse(t *testing.T, name, text string) source {
	t.Helper()

	fset := token.NewFileSet()
	file, err := parser.ParseFile(fset, name, text, parser.ParseComments)
	must(t, err)

	return source{path: name, test: strings.HasSuffix(name, "_test.go"), file: file, fset: fset, text: []byte(text)}
}

// sources parses every Go file of the module, regardless of build tags.
func sources(t *testing.T, root string) []source {
	t.Helper()

	if all, ok := parsedSources.Load(root); ok {
		return slices.Clone(all.([]source))
	}

	var all []source
	for _, name := range findFiles(t, root, ".go", "testdata", "data") {
		relative, err := filepath.Rel(root, name)
		must(t, err)
		all = append(all, parse(t, filepath.ToSlash(relative), readFile(t, name)))
	}

	if len(all) < 20 {
		t.Fatalf("only %d Go files found below %s, want at least 20", len(all), root)
	}

	parsedSources.Store(root, slices.Clone(all))
	return all
}

// parsedSources keeps the results of sources by root, because several tests need them.
var parsedSources sync.Map

// TestAllGoFilesFollowTheConventions applies the project's own rules to all Go files.
func TestAllGoFilesFollowTheConventions(t *testing.T) {
	root := moduleRoot(t)
	all := sources(t, root)

	check := func(name string, rule func([]source) []string) {
		t.Run(name, func(t *testing.T) {
			for _, violation := range rule(all) {
				t.Errorf("a convention is violated: %s", violation)
			}
		})
	}

	check("imports", importViolations)
	check("tests", testViolations)
	check("messages", messageViolations)
	check("readers", readerViolations)
	check("corpora", func(all []source) []string { return corpusViolations(root, all) })
}

// TestBinaryImportsNoTestPackages checks that the pier binary doesn't depend on any package below test/.
func TestBinaryImportsNoTestPackages(t *testing.T) {
	var stderr strings.Builder
	cmd := exec.Command("go", "list", "-deps", "./cmd/pier")
	cmd.Dir = moduleRoot(t)
	cmd.Stderr = &stderr

	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("listing the binary's dependencies with go list failed: %v\n%s", err, stderr.String())
	}

	for dependency := range strings.FieldsSeq(string(out)) {
		if strings.HasPrefix(dependency, "pier/test") {
			t.Errorf("cmd/pier depends on %s, want no test package in the binary", dependency)
		}
	}
}

// importNames returns the names under which the file imports a package. The result is empty if it doesn't import it.
func (s source) importNames(importPath string) []string {
	var names []string
	for _, spec := range s.file.Imports {
		if spec.Path.Value != strconv.Quote(importPath) {
			continue
		}

		if spec.Name != nil {
			names = append(names, spec.Name.Name)
		} else {
			names = append(names, path.Base(importPath))
		}
	}
	return names
}

// uses returns the "path:line" of each expression x.y in which x is one of the qualifiers and y is one of the names.
func (s source) uses(qualifiers []string, names ...string) []string {
	var lines []string
	for node := range ast.Preorder(s.file) {
		selector, ok := node.(*ast.SelectorExpr)
		if !ok || !slices.Contains(names, selector.Sel.Name) {
			continue
		}

		qualifier, ok := selector.X.(*ast.Ident)
		if ok && slices.Contains(qualifiers, qualifier.Name) {
			lines = append(lines, s.line(node.Pos()))
		}
	}
	return lines
}

// testViolations finds test code that sleeps on the real clock, which makes it flaky, or that skips itself, which hides
// that it doesn't run.
func testViolations(all []source) []string {
	var violations []string
	for _, s := range all {
		if !s.isTestCode() {
			continue
		}

		if !usesBubbles(s) {
			for _, line := range s.uses(s.importNames("time"), "Sleep") {
				violations = append(violations, line+": don't call time.Sleep on the real clock; use wait.Until or bubble.Test")
			}
		}

		for _, line := range hiddenSkips(s) {
			violations = append(violations, line+": synctest.Test reports a skipped test as passed; use bubble.Test")
		}

		if dir := path.Dir(s.path); dir == "test/kit/tier" || dir == "test/kit/bubble" {
			continue // CI runs the full tier, in which these packages skip nothing.
		}
		for _, line := range s.uses([]string{"t", "b", "f", "tb"}, "Skip", "Skipf", "SkipNow") {
			violations = append(violations, line+": a test must not skip itself; use tier.Full or a build tag")
		}
	}

	return violations
}

// hiddenSkips returns the "path:line" of each call of tier.Full inside synctest.Test.
func hiddenSkips(s source) []string {
	var lines []string
	for _, bubble := range callsOf(s.file, "synctest.Test") {
		for _, skip := range callsOf(bubble, "tier.Full") {
			lines = append(lines, s.line(skip.Pos()))
		}
	}
	return lines
}

// callsOf returns the calls of a function, such as "tier.Full", in a piece of code.
func callsOf(code ast.Node, function string) []*ast.CallExpr {
	var calls []*ast.CallExpr
	for node := range ast.Preorder(code) {
		if call, ok := node.(*ast.CallExpr); ok && types.ExprString(call.Fun) == function {
			calls = append(calls, call)
		}
	}
	return calls
}

// usesBubbles reports whether a file has tests that run on the fake clock, where sleeping is harmless.
func usesBubbles(s source) bool {
	return len(s.importNames("pier/test/kit/bubble")) > 0 || len(s.importNames("testing/synctest")) > 0
}

// corpusViolations finds fuzz targets that have no seed corpus in testdata/fuzz.
func corpusViolations(root string, all []source) []string {
	var violations []string
	for _, s := range all {
		for _, target := range s.testFunctions("Fuzz") {
			name := target.Name.Name
			corpus := filepath.Join(root, filepath.FromSlash(path.Dir(s.path)), "testdata", "fuzz", name)

			seeds, err := os.ReadDir(corpus)
			switch {
			case err != nil && !errors.Is(err, fs.ErrNotExist):
				violations = append(violations, err.Error())
			case len(seeds) == 0:
				violations = append(violations, s.line(target.Pos())+": "+name+" has no seeds in testdata/fuzz/"+name)
			}
		}
	}

	return violations
}

// testFunctions returns the functions of a test file whose names begin with prefix.
func (s source) testFunctions(prefix string) []*ast.FuncDecl {
	if !s.test {
		return nil
	}

	var targets []*ast.FuncDecl
	for _, decl := range s.file.Decls {
		function, ok := decl.(*ast.FuncDecl)
		if ok && function.Recv == nil && strings.HasPrefix(function.Name.Name, prefix) {
			targets = append(targets, function)
		}
	}
	return targets
}
