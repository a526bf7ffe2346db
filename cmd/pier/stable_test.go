package main

import (
	"cmp"
	"fmt"
	"go/ast"
	"go/importer"
	"go/parser"
	"go/token"
	"go/types"
	"io"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"

	"pier/test/kit/golden"
)

func TestCommandsAndFlagsAreStable(t *testing.T) {
	root := newRoot()
	commands := append(commandsBelow(root), root)

	// A flag's second spelling can be found only by trying it.
	candidates := map[string]bool{"repo": true, "username": true}
	for _, cmd := range commands {
		for _, flag := range flagsOf(cmd) {
			candidates[flag.Name] = true
		}
	}

	inventory := golden.Inventory{}
	for _, cmd := range commands {
		for _, sub := range cmd.Commands() {
			inventory.Add(cmd.CommandPath(), append([]string{sub.Name()}, sub.Aliases...)...)
		}
		for name := range candidates {
			inventory.Add(cmd.CommandPath(), spellFlag(cmd, name)...)
		}
	}

	golden.Grows(t, "commands", inventory, *update)
}

// spellFlag returns the long and the short form of a flag, or nothing if the command lacks it. A form ends with "=" if
// the flag takes a value.
func spellFlag(cmd *cobra.Command, name string) []string {
	flag := cmd.Flags().Lookup(name)
	if flag == nil {
		return nil
	}

	suffix := ""
	if flag.NoOptDefVal == "" {
		suffix = "="
	}

	if flag.Shorthand == "" {
		return []string{"--" + name + suffix}
	}
	return []string{"--" + name + suffix, "-" + flag.Shorthand + suffix}
}

// The test reads the printed types from the source, because running the commands would miss each field that happens to
// be empty. The commands below a verb, such as those of `pier storage bucket`, share their file and their entry.
func TestJSONFieldsAreStable(t *testing.T) {
	source := loadCommands(t)
	inventory := golden.Inventory{}

	record := func(subject string, printed types.Type) {
		visitFields(printed, "", nil, func(path string, field *types.Var) {
			inventory.Add(subject, path)
			checkSpelling(t, subject, path, field)
		})
	}

	for _, noun := range newRoot().Commands() {
		commands := noun.Commands()
		if len(commands) == 0 {
			commands = []*cobra.Command{noun}
		}

		for _, cmd := range commands {
			file := strings.ReplaceAll(filepath.Join("commands", noun.Name(), cmd.Name()+".go"), "-", "_")
			for _, printed := range source.printedFrom(file) {
				record(cmd.CommandPath(), printed)
			}
		}
	}

	if dryRun := source.cli.Scope().Lookup("dryRun"); dryRun != nil {
		record("any dry run without a preview", dryRun.Type())
	}
	record("any failure", source.cli.Scope().Lookup("Failure").Type())

	golden.Grows(t, "json", inventory, *update)
}

// checkSpelling checks that a field's name has no capital letter and no hyphen.
func checkSpelling(t *testing.T, subject, path string, field *types.Var) {
	name := path[strings.LastIndex(path, ".")+1:]

	// Kubernetes defines the kubelet's format.
	isExempt := field.Pkg().Path() == "pier/cmd/pier/commands/kubelet_credentials"
	if (name != strings.ToLower(name) || strings.Contains(name, "-")) && !isExempt {
		t.Errorf("%s prints the field %s, want lower case and underscores", subject, path)
	}
}

// visitFields visits the JSON fields of a type, with paths such as "[].nodes[].name" as jq writes them. outer has the
// types that contain this one.
func visitFields(t types.Type, path string, outer []types.Type, visit func(path string, field *types.Var)) {
	if slices.Contains(outer, t) {
		return
	}
	outer = append(slices.Clip(outer), t)

	switch shape := t.Underlying().(type) {
	case *types.Pointer:
		visitFields(shape.Elem(), path, outer, visit)
	case *types.Slice:
		visitFields(shape.Elem(), path+"[]", outer, visit)
	case *types.Map:
		visitFields(shape.Elem(), path+".*", outer, visit)
	case *types.Struct:
		for i := range shape.NumFields() {
			field := shape.Field(i)

			name, isPrinted := jsonName(field, reflect.StructTag(shape.Tag(i)))
			switch {
			case !isPrinted:
			case name == "":
				visitFields(field.Type(), path, outer, visit)
			default:
				visit(path+"."+name, field)
				visitFields(field.Type(), path+"."+name, outer, visit)
			}
		}
	}
}

// jsonName returns the name under which a field is printed. The name of an embedded struct is empty.
func jsonName(field *types.Var, tag reflect.StructTag) (name string, isPrinted bool) {
	name, _, _ = strings.Cut(tag.Get("json"), ",")

	switch {
	case name == "" && field.Embedded():
		return "", true
	case name == "-" || !field.Exported():
		return "", false
	default:
		return cmp.Or(name, field.Name()), true
	}
}

// commandSource says what the functions in the directory commands print. Functions are identified by their full names.
type commandSource struct {
	cli      *types.Package
	declared map[string][]string // The keys are file names.
	uses     map[string][]string
	prints   map[string][]types.Type
}

// printedFrom returns the types that the functions in a file print, directly or through other functions.
func (s *commandSource) printedFrom(file string) (printed []types.Type) {
	visited := map[string]bool{}

	var visit func(function string)
	visit = func(function string) {
		if visited[function] {
			return
		}
		visited[function] = true

		printed = append(printed, s.prints[function]...)
		for _, used := range s.uses[function] {
			visit(used)
		}
	}

	for _, function := range s.declared[file] {
		visit(function)
	}
	return printed
}

// loadCommands type-checks the packages of the commands against their compiled dependencies.
func loadCommands(t *testing.T) *commandSource {
	listed, err := exec.Command("go", "list", "-deps", "-export", "-f", "{{.ImportPath}}\t{{.Export}}", ".").Output()
	if err != nil {
		t.Fatalf("go list failed: %v", err)
	}

	compiled := map[string]string{}
	for line := range strings.Lines(string(listed)) {
		path, file, _ := strings.Cut(strings.TrimSuffix(line, "\n"), "\t")
		compiled[path] = file
	}

	positions := token.NewFileSet()
	open := func(path string) (io.ReadCloser, error) { return os.Open(compiled[path]) }
	checker := types.Config{Importer: importer.ForCompiler(positions, "gc", open)}
	source := &commandSource{
		declared: map[string][]string{}, uses: map[string][]string{}, prints: map[string][]types.Type{},
	}

	for _, path := range slices.Sorted(maps.Keys(compiled)) {
		dir := strings.TrimPrefix(path, "pier/cmd/pier/")
		if dir != "cli" && !strings.HasPrefix(dir, "commands/") {
			continue
		}

		files := parseDirectory(t, positions, dir)
		info := &types.Info{Types: map[ast.Expr]types.TypeAndValue{}, Defs: map[*ast.Ident]types.Object{},
			Uses: map[*ast.Ident]types.Object{}, Instances: map[*ast.Ident]types.Instance{}}
		checked, err := checker.Check(path, positions, files, info)
		if err != nil {
			t.Fatal(err)
		}

		if dir == "cli" {
			source.cli = checked
			continue
		}
		for _, file := range files {
			source.addFile(positions.File(file.Pos()).Name(), file, info)
		}
	}

	return source
}

func parseDirectory(t *testing.T, positions *token.FileSet, dir string) (files []*ast.File) {
	names, _ := filepath.Glob(filepath.Join(dir, "*.go")) // The pattern is valid.
	for _, name := range names {
		if strings.HasSuffix(name, "_test.go") {
			continue
		}

		file, err := parser.ParseFile(positions, name, nil, parser.SkipObjectResolution)
		if err != nil {
			t.Fatal(err)
		}
		files = append(files, file)
	}

	return files
}

func (s *commandSource) addFile(name string, file *ast.File, info *types.Info) {
	for _, declaration := range file.Decls {
		function, ok := declaration.(*ast.FuncDecl)
		if !ok {
			continue
		}

		id := info.Defs[function.Name].(*types.Func).FullName()
		s.declared[name] = append(s.declared[name], id)

		for node := range ast.Preorder(function) {
			if identifier, ok := node.(*ast.Ident); ok {
				if used, ok := info.Uses[identifier].(*types.Func); ok {
					s.uses[id] = append(s.uses[id], used.Origin().FullName())
				}
			}
			if printed := printedBy(node, info); printed != nil {
				s.prints[id] = append(s.prints[id], printed)
			}
		}
	}
}

// printedBy returns the type of the value that a piece of code prints as JSON, or nil if it prints none.
func printedBy(node ast.Node, info *types.Info) types.Type {
	switch node := node.(type) {
	case *ast.KeyValueExpr:
		if fmt.Sprint(node.Key) == "Preview" {
			return info.TypeOf(node.Value)
		}

	case *ast.AssignStmt:
		if strings.HasSuffix(types.ExprString(node.Lhs[0]), ".Preview") {
			return info.TypeOf(node.Rhs[0])
		}

	case *ast.CallExpr:
		callee, ok := node.Fun.(*ast.SelectorExpr)
		if !ok {
			return nil
		}

		switch callee.Sel.Name {
		case "Print", "Show", "EndEarly", "Encode", "Marshal":
			if len(node.Args) > 0 {
				return info.TypeOf(node.Args[0])
			}
		case "CallAndPrint", "RunQuery":
			arguments := info.Instances[callee.Sel].TypeArgs
			return arguments.At(arguments.Len() - 1)
		}
	}

	return nil
}
