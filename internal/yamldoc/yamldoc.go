// Package yamldoc parses the YAML files that people write for Pier: a node's settings, and the files of `pier apply`.
// It explains the usual mistakes, and never quotes a value, which could be a misplaced secret. Start with Parse.
package yamldoc

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"regexp"
	"strings"

	"go.yaml.in/yaml/v3"

	"pier/internal/textfile"
)

// MaxSize is the maximum size of a YAML file, in bytes. The limit bounds the parser's memory use.
const MaxSize = 2 << 20

const adviceForAliases = "aliases aren't supported; put quotes around a value that begins with *"

// Parse returns the root of the file's only document, or nil if it has none. Empty documents, such as the one after a
// final ---, don't count. The result has no aliases and no custom tags. Errors name the file and, if it is known, the
// line.
func Parse(file textfile.File) (*yaml.Node, error) {
	if err := file.Check(); err != nil {
		return nil, err
	}

	// The library refuses a tab even on a blank line.
	decoder := yaml.NewDecoder(strings.NewReader(strings.TrimRight(file.Text, " \t\n") + "\n"))

	var root *yaml.Node
	for {
		var document yaml.Node
		err := decoder.Decode(&document)
		if errors.Is(err, io.EOF) {
			return root, nil
		}
		if err != nil {
			return nil, explain(file, err)
		}

		content := document.Content[0]
		if err := checkPlain(file, content); err != nil {
			return nil, err
		}
		if content.ShortTag() == "!!null" {
			continue
		}

		if root != nil {
			return nil, file.Errorf(document.Line, "want one YAML document; merge the documents, and remove this ---")
		}
		root = content
	}
}

// checkPlain refuses the syntax that swallows the beginning of a value without quotes, and the byte order mark of a
// second file, which would become part of a key.
func checkPlain(file textfile.File, n *yaml.Node) error {
	hasCustomTag := n.Style&yaml.TaggedStyle != 0 && !strings.HasPrefix(n.ShortTag(), "!!")

	switch {
	case n.Kind == yaml.AliasNode:
		return file.Errorf(n.Line, adviceForAliases)
	case n.Anchor != "":
		return file.Errorf(n.Line, "anchors and aliases aren't supported; put quotes around a value that begins with &")
	case hasCustomTag:
		return file.Errorf(n.Line, "tags aren't supported; put quotes around a value that begins with !")
	case n.Style == 0 && strings.HasPrefix(n.Value, "\ufeff"):
		return file.Errorf(n.Line, "a byte order mark is inside the file; remove it, and join files in an editor")
	}

	for _, child := range n.Content {
		if err := checkPlain(file, child); err != nil {
			return err
		}
	}
	return nil
}

// libraryError splits an error of go.yaml.in/yaml/v3, which has no error types, into its line and its problem.
var libraryError = regexp.MustCompile(`(?s)^(?:yaml: )?(line \d+: )?(.*)$`)

// unknownAnchor finds the name in the library's error about an alias, which has no line.
var unknownAnchor = regexp.MustCompile(`^unknown anchor '([\w-]+)'`)

// advice maps the library's problems to their usual remedies.
var advice = map[string]string{
	"did not find expected alphabetic or numeric character": "put quotes around a value that begins with * or &",
	"found character that cannot start any token": "indent with spaces instead of tabs, and put quotes around a value " +
		"that begins with @, % or `",
	"mapping values are not allowed in this context": "check the indentation, and put quotes around a value that " +
		"contains a colon and a space",
	"found unknown escape character": "write a value with backslashes in single quotes",
}

func explain(file textfile.File, err error) error {
	parts := libraryError.FindStringSubmatch(err.Error())
	line, problem := parts[1], parts[2]

	if anchor := unknownAnchor.FindStringSubmatch(problem); anchor != nil {
		return file.Errorf(lineOfAlias(file.Text, anchor[1]), adviceForAliases)
	}
	if remedy, ok := advice[problem]; ok {
		problem += "; " + remedy
		line = cmp.Or(line, "line 1: ") // The library leaves that number out.
	}

	if line == "" {
		return fmt.Errorf("%s: %s", file.Name, problem)
	}
	return fmt.Errorf("%s, %s%s", file.Name, line, problem)
}

// lineOfAlias returns the first line on which a value begins with * and the name.
func lineOfAlias(text, name string) int {
	alias := regexp.MustCompile(`(?m)^(?:[^#\n]*[ \t\[,{])?\*` + name)

	start := 0
	if match := alias.FindStringIndex(text); match != nil {
		start = match[0]
	}
	return strings.Count(text[:start], "\n") + 1
}
