package test

import (
	"bytes"
	"encoding/json"
	"errors"
	"go/ast"
	"go/parser"
	"go/token"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
)

// source is one parsed file.
type source struct {
	path string // from the module's root, with slashes
	test bool
	file *ast.File
	fset *token.FileSet
	text []byte
}

func (s source) line(p token.Pos) string { return s.path + ":" + strconv.Itoa(s.fset.Position(p).Line) }

func moduleRoot(t *testing.T) string {
	t.Helper()
	root, err := filepath.Abs("..")
	if err != nil {
		t.Fatal(err)
	}
	return root
}

// sources parses every Go file of the module, files behind build tags included.
func sources(t *testing.T, root string) []source {
	t.Helper()
	var all []source
	err := filepath.WalkDir(root, func(name string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		if d.IsDir() && name != root && (strings.HasPrefix(d.Name(), ".") || d.Name() == "testdata" || d.Name() == "data") {
			return filepath.SkipDir
		}
		if d.IsDir() || !strings.HasSuffix(name, ".go") {
			return nil
		}
		text, err := os.ReadFile(name)
		if err != nil {
			return err
		}
		fset := token.NewFileSet()
		file, err := parser.ParseFile(fset, name, text, parser.ParseComments)
		if err != nil {
			return err
		}
		rel, err := filepath.Rel(root, name)
		if err != nil {
			return err
		}
		all = append(all,
			source{path: filepath.ToSlash(rel), test: strings.HasSuffix(name, "_test.go"), file: file, fset: fset, text: text})
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	if len(all) < 20 {
		t.Fatalf("only %d Go files found below %s", len(all), root)
	}
	return all
}

func TestConventions(t *testing.T) {
	root := moduleRoot(t)
	all := sources(t, root)
	check := func(name string, rule func([]source) []string) {
		t.Run(name, func(t *testing.T) {
			for _, fault := range rule(all) {
				t.Error(fault)
			}
		})
	}
	check("imports", importViolations)
	check("tests", testViolations)
	check("corpora", func(s []source) []string { return corpusViolations(root, s) })
}

// TestBinaryHasNoTests checks that the program contains no package of test/.
func TestBinaryHasNoTests(t *testing.T) {
	cmd := exec.Command("go", "list", "-deps", "-json=ImportPath", "./cmd/pier")
	cmd.Dir = moduleRoot(t)
	out, err := cmd.Output()
	if err != nil {
		var exit *exec.ExitError
		if errors.As(err, &exit) {
			t.Fatalf("go list: %v\n%s", err, exit.Stderr)
		}
		t.Fatal(err)
	}
	for dec := json.NewDecoder(bytes.NewReader(out)); ; {
		var p struct{ ImportPath string }
		err := dec.Decode(&p)
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			t.Fatal(err)
		}
		if strings.HasPrefix(p.ImportPath, "pier/test") {
			t.Errorf("cmd/pier depends on %s", p.ImportPath)
		}
	}
}

// calls returns the calls in s of the listed functions. The list maps import paths to function names.
func calls(s source, list map[string][]string) []string {
	names := map[string][]string{}
	for _, spec := range s.file.Imports {
		full, err := strconv.Unquote(spec.Path.Value)
		if err != nil || list[full] == nil {
			continue
		}
		name := path.Base(full)
		if spec.Name != nil {
			name = spec.Name.Name
		}
		names[name] = list[full]
	}
	var found []string
	ast.Inspect(s.file, func(n ast.Node) bool {
		sel, ok := n.(*ast.SelectorExpr)
		if !ok {
			return true
		}
		x, ok := sel.X.(*ast.Ident)
		if ok && slices.Contains(names[x.Name], sel.Sel.Name) {
			found = append(found, s.line(n.Pos())+": "+x.Name+"."+sel.Sel.Name)
		}
		return true
	})
	return found
}

func testViolations(all []source) []string {
	var faults []string
	for _, s := range all {
		if !s.test && !strings.HasPrefix(s.path, "test/") {
			continue
		}
		for _, c := range calls(s, map[string][]string{"time": {"Sleep"}}) {
			if !usesBubbles(s) {
				faults = append(faults, c+": outside a bubble, wait for a condition, not for a time")
			}
		}
		ast.Inspect(s.file, func(n ast.Node) bool {
			sel, ok := n.(*ast.SelectorExpr)
			if !ok || !slices.Contains([]string{"Skip", "Skipf", "SkipNow"}, sel.Sel.Name) {
				return true
			}
			if x, ok := sel.X.(*ast.Ident); ok && slices.Contains([]string{"t", "b", "f", "tb"}, x.Name) {
				faults = append(faults, s.line(n.Pos())+": a test must not skip itself; use a build tag or make it run")
			}
			return true
		})
	}
	return faults
}

// usesBubbles reports whether a file has tests on the fake clock.
func usesBubbles(s source) bool {
	return slices.ContainsFunc(s.file.Imports, func(spec *ast.ImportSpec) bool {
		return spec.Path.Value == `"pier/test/kit/bubble"` || spec.Path.Value == `"testing/synctest"`
	})
}

func corpusViolations(root string, all []source) []string {
	var faults []string
	for _, s := range all {
		if !s.test {
			continue
		}
		for _, d := range s.file.Decls {
			f, ok := d.(*ast.FuncDecl)
			if !ok || !strings.HasPrefix(f.Name.Name, "Fuzz") || f.Recv != nil {
				continue
			}
			dir := filepath.Join(root, filepath.FromSlash(path.Dir(s.path)), "testdata", "fuzz", f.Name.Name)
			seeds, err := os.ReadDir(dir)
			if err != nil && !errors.Is(err, fs.ErrNotExist) {
				faults = append(faults, err.Error())
			} else if len(seeds) == 0 {
				faults = append(faults, s.line(f.Pos())+": "+f.Name.Name+" has no seeds in testdata/fuzz/"+f.Name.Name)
			}
		}
	}
	return faults
}
