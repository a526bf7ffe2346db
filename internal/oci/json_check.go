package oci

import (
	"bytes"
	"encoding/json/jsontext"
	"errors"
	"fmt"
	"io"
)

// checkJSON rejects ambiguous JSON, because a digest must mean the same image to every client. Duplicate keys are
// ambiguous, and so are known keys in the wrong case. checkJSON also rejects deep nesting, too many keys, and a
// top-level value that isn't an object. The body must already be known to be valid JSON.
func checkJSON(body []byte, knownKeys keyNames) error {
	// The decoder could find duplicate keys too, but its error would hold a copy of all keys that lead there.
	decoder := jsontext.NewDecoder(bytes.NewBuffer(body),
		jsontext.AllowDuplicateNames(true), jsontext.AllowInvalidUTF8(true))
	if decoder.PeekKind() != jsontext.KindBeginObject {
		return errors.New("the body is not a JSON object")
	}

	scopes := [MaxDepth + 1]jsonScope{{keysOfValue: knownKeys}}
	keyCount := 0

	for {
		token, err := decoder.ReadToken()
		if err == io.EOF {
			return nil
		}
		if err != nil {
			return err
		}

		depth := decoder.StackDepth()
		if depth > MaxDepth {
			return fmt.Errorf("the JSON is nested more than %d levels deep", MaxDepth)
		}

		// The length of an object counts both its keys and its values.
		container, length := decoder.StackIndex(depth)
		if isOpening := length == 0; isOpening {
			expected := scopes[depth-1].keysOfValue
			scopes[depth] = jsonScope{knownKeys: expected, keysOfValue: expected}
		}
		if isKey := container == jsontext.KindBeginObject && length%2 == 1; !isKey {
			continue
		}

		keyCount++
		if keyCount > MaxKeys {
			return fmt.Errorf("the JSON has more than %d keys", MaxKeys)
		}
		if err := scopes[depth].addKey(token.String()); err != nil {
			return err
		}
	}
}

// jsonScope is an object or an array that checkJSON is currently inside.
type jsonScope struct {
	knownKeys   keyNames        // the keys that are expected in this object
	keysOfValue keyNames        // the keys that are expected in the current member or element
	seen        map[string]bool // the keys that have occurred in this object so far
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
	s.keysOfValue = s.knownKeys[name]

	return s.knownKeys.checkSpelling(name)
}
