package repo

import (
	"go/ast"
	"go/token"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
)

var (
	formatVerb = regexp.MustCompile(`%[-+# 0-9.*\[\]]*[a-zA-Z%]`)
	word       = regexp.MustCompile(`[a-zA-Z]{2}`)
	// sentenceHolder matches the names of variables that hold a message of their own, such as err or closeErr.
	sentenceHolder = regexp.MustCompile(`(?i)(err|message|format|violation|problem|why)$`)
)

// messageViolations finds failure messages that print only values, so that their reader has to look up the test.
func messageViolations(all []source) []string {
	var violations []string
	for _, s := range all {
		if !s.isTestCode() {
			continue
		}

		for node := range ast.Preorder(s.file) {
			statement, ok := node.(*ast.ExprStmt)
			if !ok {
				continue
			}

			call, ok := statement.X.(*ast.CallExpr)
			if ok && reportsFailure(call) && !hasWords(call) {
				violations = append(violations,
					s.line(call.Pos())+": the message has no words; say what was tested, what came out and what was expected")
			}
		}
	}

	return violations
}

// reportsFailure recognizes calls such as t.Errorf(…) and f.T.Fatal(…).
func reportsFailure(call *ast.CallExpr) bool {
	method, ok := call.Fun.(*ast.SelectorExpr)
	if !ok || !slices.Contains([]string{"Error", "Errorf", "Fatal", "Fatalf"}, method.Sel.Name) {
		return false
	}

	return slices.Contains([]string{"t", "b", "f", "tb", "ts"}, strings.ToLower(lastName(method.X)))
}

// hasWords reports whether a message contains a word, or passes on an error or another finished message.
func hasWords(call *ast.CallExpr) bool {
	parts := call.Args
	if strings.HasSuffix(lastName(call.Fun), "f") && len(parts) > 0 {
		parts = parts[:1]
	}

	if len(parts) == 1 && sentenceHolder.MatchString(lastName(parts[0])) {
		return true
	}
	return slices.ContainsFunc(parts, isTextWithWords)
}

// isTextWithWords reports whether a string literal, or a concatenation with one, has a word outside its format verbs.
func isTextWithWords(expr ast.Expr) bool {
	switch expr := expr.(type) {
	case *ast.BinaryExpr:
		return expr.Op == token.ADD && (isTextWithWords(expr.X) || isTextWithWords(expr.Y))
	case *ast.BasicLit:
		text, err := strconv.Unquote(expr.Value)
		return err == nil && word.MatchString(formatVerb.ReplaceAllString(text, " "))
	default:
		return false
	}
}

// lastName returns "y" for the expressions y, x.y and x.y(), and "" for others.
func lastName(expr ast.Expr) string {
	switch expr := expr.(type) {
	case *ast.Ident:
		return expr.Name
	case *ast.SelectorExpr:
		return expr.Sel.Name
	case *ast.CallExpr:
		return lastName(expr.Fun)
	default:
		return ""
	}
}

func TestMessageRuleFindsViolations(t *testing.T) {
	for statement, violations := range map[string]int{
		`t.Errorf("%v", got)`:                     1,
		`t.Fatalf("%s: %+v\n%[1]q", "name", got)`: 1,
		`f.T.Error(got)`:                          1,
		`t.Error(got["key"])`:                     1,
		`t.Fatal(got, err)`:                       1,
		`t.Fatal()`:                               1,
		`t.Fatal(err)`:                            0,
		`t.Errorf("tags = %v, want none", got)`:   0,
		`t.Error(name + " is missing")`:           0,
		`err = f.Error()`:                         0,
	} {
		t.Run(statement, func(t *testing.T) {
			file := parse(t, "a/a_test.go", "package a; func f() { "+statement+" }")
			wantViolations(t, messageViolations([]source{file}), violations)
		})
	}
}
