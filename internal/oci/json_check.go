package oci

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"unicode/utf8"
)

// whitespace lists the characters that JSON allows between tokens.
const whitespace = " \t\r\n"

// checkJSON rejects ambiguous JSON, because a digest must mean the same image to every client. Duplicate keys are
// ambiguous, and so are known keys in the wrong case. checkJSON also rejects deep nesting, too many keys, and a
// top-level value that isn't an object. The body must already be known to be valid JSON.
//
// checkJSON scans the bytes itself because every node checks every manifest, and a json.Decoder takes half a second for
// 4 MiB of brackets.
func checkJSON(body []byte, knownKeys keyNames) error {
	if nextTokenByte(body) != '{' {
		return errors.New("the body is not a JSON object")
	}

	// The top-level object is treated as an element of an imaginary array, so that the stack is never empty.
	stack := []jsonScope{{isArray: true, knownKeys: knownKeys}}
	keysOfNextValue := knownKeys
	keyCount := 0

	for pos := 0; pos < len(body); pos++ {
		scope := &stack[len(stack)-1]

		switch char := body[pos]; char {
		case '{', '[':
			if len(stack) > MaxDepth {
				return fmt.Errorf("the JSON is nested more than %d levels deep", MaxDepth)
			}
			if scope.isArray {
				keysOfNextValue = scope.knownKeys
			}
			stack = append(stack, jsonScope{isArray: char == '[', knownKeys: keysOfNextValue})

		case '}', ']':
			stack = stack[:len(stack)-1]

		case '"':
			end := endOfString(body, pos)
			quoted := body[pos:end]
			pos = end - 1

			isKey := !scope.isArray && nextTokenByte(body[end:]) == ':'
			if !isKey {
				continue
			}

			keyCount++
			if keyCount > MaxKeys {
				return fmt.Errorf("the JSON has more than %d keys", MaxKeys)
			}

			name := unquote(quoted)
			if err := scope.addKey(name); err != nil {
				return err
			}
			keysOfNextValue = scope.knownKeys[name]
		}
	}

	return nil
}

// jsonScope is an object or an array that checkJSON is currently inside.
type jsonScope struct {
	isArray   bool
	knownKeys keyNames        // the keys that are expected in this object, or in the objects of this array
	seen      map[string]bool // the keys that have occurred in this object so far
}

// addKey records a key of the object. It fails if the key is a duplicate, or a known key in the wrong case.
func (s *jsonScope) addKey(name string) error {
	if s.seen[name] {
		return fmt.Errorf("the key %.80q is repeated", name)
	}

	if s.seen == nil {
		s.seen = make(map[string]bool)
	}
	s.seen[name] = true

	return s.knownKeys.checkSpelling(name)
}

// nextTokenByte returns the first byte in text that isn't whitespace, or 0 if there is none.
func nextTokenByte(text []byte) byte {
	text = bytes.TrimLeft(text, whitespace)
	if len(text) == 0 {
		return 0
	}

	return text[0]
}

// unquote decodes a valid JSON string. It only uses the slow JSON decoder for escape sequences and invalid UTF-8.
func unquote(quoted []byte) string {
	text := string(quoted[1 : len(quoted)-1])
	if bytes.IndexByte(quoted, '\\') >= 0 || !utf8.Valid(quoted) {
		_ = json.Unmarshal(quoted, &text)
	}

	return text
}

// endOfString returns the offset just past the closing quote of the JSON string whose opening quote is at start.
func endOfString(body []byte, start int) int {
	pos := start + 1
	for body[pos] != '"' {
		if body[pos] == '\\' {
			pos++
		}
		pos++
	}

	return pos + 1
}
