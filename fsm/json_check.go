package fsm

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"unicode/utf8"
)

// whitespace has the characters that JSON allows between its parts.
const whitespace = " \t\r\n"

// checkJSON refuses JSON that clients may read differently, since a digest must mean the same to all: repeated keys,
// and known keys with different capitalization. It also refuses deep nesting and text that isn't an object. The body
// must be valid JSON. Every node checks every manifest, and a json.Decoder would be too slow: it needs half a second
// for 4 MiB of brackets.
func checkJSON(body []byte, names keyNames) error {
	type level struct {
		list  bool
		names keyNames        // the known keys of this object, or of the objects in this list
		seen  map[string]bool // the keys of this object so far
	}
	if start := bytes.TrimLeft(body, whitespace); len(start) == 0 || start[0] != '{' {
		return errors.New("not a JSON object")
	}
	open := []level{{list: true, names: names}}
	value := names // the known keys of the next object
	count := 0
	for at := 0; at < len(body); at++ {
		top := &open[len(open)-1]
		switch c := body[at]; c {
		case '{', '[':
			if len(open) > maxDepth {
				return fmt.Errorf("nested deeper than %d", maxDepth)
			}
			if top.list {
				value = top.names
			}
			open = append(open, level{list: c == '[', names: value})
		case '}', ']':
			open = open[:len(open)-1]
		case '"':
			end := endOfString(body, at)
			text := body[at:end]
			at = end - 1
			if rest := bytes.TrimLeft(body[end:], whitespace); top.list || len(rest) == 0 || rest[0] != ':' {
				continue
			}
			name := string(text[1 : len(text)-1])
			if bytes.IndexByte(text, '\\') >= 0 || !utf8.Valid(text) {
				_ = json.Unmarshal(text, &name) // can't fail: the body is valid
			}
			if count++; count > maxKeys {
				return fmt.Errorf("more than %d keys", maxKeys)
			}
			if top.seen[name] {
				return fmt.Errorf("the key %.80q is repeated", name)
			}
			if top.seen == nil {
				top.seen = make(map[string]bool)
			}
			top.seen[name] = true
			if err := top.names.checkSpelling(name); err != nil {
				return err
			}
			value = top.names[name]
		}
	}
	return nil
}

// endOfString returns the end of the string that begins at a position.
func endOfString(body []byte, at int) int {
	for at++; body[at] != '"'; at++ {
		if body[at] == '\\' {
			at++
		}
	}
	return at + 1
}
