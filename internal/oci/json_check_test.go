package oci

import (
	"fmt"
	"strings"
	"testing"
)

// Every node must reach the same verdict, with every version of Go.
func TestVerdictsOnOddJSONStayTheSame(t *testing.T) {
	nested := func(depth int) string {
		return `{"a":` + strings.Repeat("[", depth-1) + strings.Repeat("]", depth-1) + `}`
	}

	const (
		accepted    = "<nil>"
		replacement = "the key \"\ufffd\" is repeated"
	)

	for body, want := range map[string]string{
		"\t\r\n{ \"a\" : 1 }\n": accepted,
		`null`:                  "the body is not a JSON object",
		`{"a":1e999999999999}`:  accepted,
		nested(MaxDepth):        accepted,
		nested(MaxDepth + 1):    "the JSON is nested more than 64 levels deep",

		// Keys are compared after decoding, in which each invalid byte and each lone surrogate is replaced.
		`{"\u0061":1,"a":2}`:                 `the key "a" is repeated`,
		`{"\ud83d\ude00":1,"😀":2}`:           `the key "😀" is repeated`,
		`{"\ud800":1,"\udc00":2}`:            replacement,
		"{\"\xff\":1,\"\xfe\":2}":            replacement,
		"{\"\xff\":1,\"\\ufffd\":2}":         replacement,
		"{\"\xe2\x82\":1,\"\xff\":\"\xff\"}": accepted,

		// Each object has its own keys, and values are no keys.
		`{"a":{"a":"a"},"A":[{"a":1},{"a":1},"a",":"]}`: accepted,
		`{"a":{"b":{}},"c":[],"a":1}`:                   `the key "a" is repeated`,

		// The case matters only where the key is known.
		`{"layer\u017f":[]}`:                           `the key "layerſ" must be written "layers"`,
		`{"layers":[[{"Digest":1}]]}`:                  `the key "Digest" must be written "digest"`,
		`{"layers":[{"urls":[]},{"SIZE":1}]}`:          `the key "SIZE" must be written "size"`,
		`{"config":{"x":{"Size":1}},"x":[{"Size":1}]}`: accepted,
	} {
		if got := fmt.Sprint(checkJSON([]byte(body), manifestKeys)); got != want {
			t.Errorf("checkJSON(%.80q) = %s, want %s", body, got, want)
		}
	}
}
