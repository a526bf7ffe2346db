package repo

import (
	"go/ast"
	"go/types"
	"path"
	"slices"
	"strings"
	"testing"
)

// soleReaders maps each library function that parses people's input to the files or packages that may use it. The
// function alone would skip, guess or misread something that the reader around it handles.
var soleReaders = map[string][]string{
	"pem.Decode":          {"internal/cafile"},
	".AppendCertsFromPEM": nil,
	"tls.LoadX509KeyPair": nil,
	// The ACME client reads only the chains that it has stored itself.
	"tls.X509KeyPair":     {"internal/cafile", "api/certs/acme/record.go"},
	"humanize.ParseBytes": {"internal/units"},
	"unicode.BOMOverride": {"internal/textfile"},
	"yaml.NewDecoder":     {"internal/yamldoc"},
	// These files read Pier's own output, and Helm's charts.
	"yaml.Unmarshal": {"cmd/pier/cli", "images/report/chart.go"},
}

// readerViolations finds product code that bypasses the one reader of a kind of input.
func readerViolations(all []source) []string {
	var violations []string
	for _, s := range slices.DeleteFunc(slices.Clone(all), source.isTestCode) {
		for node := range ast.Preorder(s.file) {
			selector, ok := node.(*ast.SelectorExpr)
			if !ok {
				continue
			}

			for function, users := range soleReaders {
				isAllowed := slices.Contains(users, s.path) || slices.Contains(users, path.Dir(s.path))
				isUsed := strings.HasSuffix(function, "."+selector.Sel.Name) &&
					strings.HasSuffix(types.ExprString(selector), function)
				if isUsed && !isAllowed {
					violations = append(violations, s.line(selector.Pos())+": don't use "+function+
						"; the code map names the reader of this kind of input")
				}
			}
		}
	}

	return violations
}

func TestStrayReadersAreFound(t *testing.T) {
	const code = `package p
		func f() { pem.Decode(nil); config.RootCAs.AppendCertsFromPEM(nil); parse := humanize.ParseBytes; json.Decode() }`

	for file, want := range map[string]int{"api/a.go": 3, "internal/cafile/a.go": 2, "api/a_test.go": 0} {
		wantViolations(t, readerViolations([]source{parse(t, file, code)}), want)
	}
}
