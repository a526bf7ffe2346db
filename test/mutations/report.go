package main

import (
	"cmp"
	"encoding/json"
	"fmt"
	"io/fs"
	"slices"
	"strings"
)

// These are the statuses that gremlins gives to mutants. Any other status, such as a timeout, counts as survival.
const (
	killed     = "KILLED"
	notCovered = "NOT COVERED"
	notViable  = "NOT VIABLE"
)

// mutant is one change to a package, and what became of it.
type mutant struct {
	file   string
	line   int
	code   string // the line after the change, without its indentation
	status string
}

func (m mutant) String() string { return fmt.Sprintf("%s:%d: %s", m.file, m.line, m.code) }

// replacements has, for each of gremlins' default mutators, what it puts in place of an operator.
var replacements = map[string]map[string]string{
	"ARITHMETIC_BASE":       {"+": "-", "-": "+", "*": "/", "/": "*", "%": "*"},
	"CONDITIONALS_BOUNDARY": {"<": "<=", "<=": "<", ">": ">=", ">=": ">"},
	"CONDITIONALS_NEGATION": {"==": "!=", "!=": "==", "<": ">=", "<=": ">", ">": "<=", ">=": "<"},
	"INCREMENT_DECREMENT":   {"++": "--", "--": "++"},
	"INVERT_NEGATIVES":      {"-": "+"},
}

// parseReport returns the mutants in gremlins' JSON report, in the order of the code. source has the package's files.
func parseReport(data []byte, source fs.FS) ([]mutant, error) {
	var report struct {
		Files []struct {
			Name      string `json:"file_name"`
			Mutations []struct {
				Type, Status string
				Line, Column int
			}
		}
	}
	if err := json.Unmarshal(data, &report); err != nil {
		return nil, err
	}

	var mutants []mutant
	for _, file := range report.Files {
		text, err := fs.ReadFile(source, file.Name)
		if err != nil {
			return nil, err
		}
		lines := strings.Split(string(text), "\n")

		for _, m := range file.Mutations {
			code, ok := replaceOperator(lines[m.Line-1], m.Column-1, replacements[m.Type])
			if !ok {
				return nil, fmt.Errorf("%s:%d: the mutation %s is unknown; add it to replacements", file.Name, m.Line, m.Type)
			}
			mutants = append(mutants, mutant{file: file.Name, line: m.Line, code: code, status: m.Status})
		}
	}

	slices.SortFunc(mutants, func(a, b mutant) int {
		return cmp.Or(cmp.Compare(a.file, b.file), cmp.Compare(a.line, b.line), cmp.Compare(a.code, b.code))
	})
	return mutants, nil
}

// replaceOperator changes the operator that begins at a byte offset. It returns false if that has no replacement.
func replaceOperator(line string, offset int, replacement map[string]string) (string, bool) {
	for _, length := range []int{2, 1} {
		end := min(offset+length, len(line))
		if operator, ok := replacement[line[offset:end]]; ok {
			return strings.TrimSpace(line[:offset] + operator + line[end:]), true
		}
	}
	return "", false
}
