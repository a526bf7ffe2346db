package repo

import (
	"go/ast"
	"path"
	"slices"
	"strings"
	"testing"
)

// displayCode lists the directories, files and functions that may use the lenient readers of images/inspect, whose
// names end in ForDisplay. None of them permits or deletes anything, or calls a copy complete.
var displayCode = []string{
	"api/ui/",
	"images/inspect/display",

	// The fields of the admin API and the pages that describe an image.
	"images/describe.go:Describe",
	"api/admin/inspect.go:inspectImage",
	"api/admin/repositories.go:clientDeleted",
	"api/admin/tags.go:describeTag",
	"api/admin/tags.go:tagHistory",
	"api/admin/untagged.go:Untagged",

	// What the lists of images show, and in which order.
	"images/catalog.go:Description",
	"images/catalog_tags.go:IsBuildCache",
	"images/catalog_tags.go:sortTags",
	"images/catalog_untagged.go:belongsToOtherImage",
	"images/scan_targets.go:platformOf",
}

// productFunctions calls visit for each function outside the tests, and names it as "path:function".
func productFunctions(t *testing.T, visit func(s source, name string, function *ast.FuncDecl)) {
	for _, s := range sources(t, moduleRoot(t)) {
		if s.isTestCode() {
			continue
		}

		for _, declaration := range s.file.Decls {
			if function, ok := declaration.(*ast.FuncDecl); ok {
				visit(s, s.path+":"+function.Name.Name, function)
			}
		}
	}
}

func displayEntryFor(function string) int {
	return slices.IndexFunc(displayCode, func(entry string) bool {
		return function == entry || (!strings.Contains(entry, ":") && strings.HasPrefix(function, entry))
	})
}

func TestLenientReadersServeOnlyTheDisplay(t *testing.T) {
	isUsed := make([]bool, len(displayCode))

	productFunctions(t, func(s source, name string, function *ast.FuncDecl) {
		ast.Inspect(function, func(node ast.Node) bool {
			identifier, ok := node.(*ast.Ident)
			if !ok || !isLenient(s, identifier.Name) {
				return true
			}

			if entry := displayEntryFor(name); entry >= 0 {
				isUsed[entry] = true
			} else {
				t.Errorf("%s: %s uses %s, whose empty results prove nothing; use a reader that returns an error, or add "+
					"the function to displayCode if it only shows its result", s.line(node.Pos()), name, identifier.Name)
			}
			return true
		})
	})

	for i, entry := range displayCode {
		if !isUsed[i] {
			t.Errorf("%s uses no lenient reader; remove it from displayCode", entry)
		}
	}
}

func isLenient(s source, name string) bool {
	return strings.HasSuffix(name, "ForDisplay") || (name == "Display" && strings.HasPrefix(s.path, "images/"))
}

// A caller that drops the error of a strict reader has built a lenient one.
func TestErrorsOfStrictReadersAreNotDropped(t *testing.T) {
	readers := strictReaders(t)
	if !slices.Contains(readers, "DecodeManifest") || !slices.Contains(readers, "Attachments") {
		t.Fatalf("the strict readers are %v, want DecodeManifest and Attachments among them", readers)
	}

	productFunctions(t, func(s source, name string, function *ast.FuncDecl) {
		isAboveInspect := slices.Contains([]string{"images", "api"}, strings.Split(s.path, "/")[0])
		if !isAboveInspect || displayEntryFor(name) >= 0 {
			return
		}

		ast.Inspect(function, func(node ast.Node) bool {
			if reader := calledWithoutError(node); slices.Contains(readers, reader) {
				t.Errorf("%s: %s drops the error of %s, and so takes an unknown result for an empty one",
					s.line(node.Pos()), name, reader)
			}
			return true
		})
	})
}

// strictReaders returns the names of the exported functions and methods in images/inspect that return a value and an
// error. It leaves out Stat, which decodes nothing, and which many other packages have too.
func strictReaders(t *testing.T) []string {
	var names []string

	productFunctions(t, func(s source, _ string, function *ast.FuncDecl) {
		results := function.Type.Results
		if path.Dir(s.path) != "images/inspect" || !function.Name.IsExported() || results.NumFields() < 2 {
			return
		}

		last, ok := results.List[len(results.List)-1].Type.(*ast.Ident)
		if ok && last.Name == "error" && function.Name.Name != "Stat" {
			names = append(names, function.Name.Name)
		}
	})
	return names
}

// calledWithoutError returns the name of the function whose last result an assignment discards, or "".
func calledWithoutError(node ast.Node) string {
	assignment, ok := node.(*ast.AssignStmt)
	if !ok || len(assignment.Rhs) != 1 {
		return ""
	}

	last, isIdentifier := assignment.Lhs[len(assignment.Lhs)-1].(*ast.Ident)
	call, isCall := assignment.Rhs[0].(*ast.CallExpr)
	if !isIdentifier || last.Name != "_" || !isCall {
		return ""
	}

	switch called := call.Fun.(type) {
	case *ast.Ident:
		return called.Name
	case *ast.SelectorExpr:
		return called.Sel.Name
	}
	return ""
}
