package fsm

import (
	"strings"
	"testing"
)

func TestLengthBeyondTheDataIsRefusedBeforeItIsAllocated(t *testing.T) {
	for name, test := range map[string]struct {
		data   string
		target any
	}{
		"an array":             {"\xdd\x00\x10\x00\x00\xa1a", new([]hash)},
		"a nested array":       {"\x94\xa1a\x01\xa1b\xdd\x00\x10\x00\x00", new(referrer)},
		"a string":             {"\xdb\x00\x10\x00\x00a", new(string)},
		"bytes":                {"\xc6\x00\x10\x00\x00a", new([]byte)},
		"bytes, sent as text":  {"\xdb\x00\x10\x00\x00a", new([]byte)},
		"one element too many": {"\x92\xc0", new([]hash)},
	} {
		err := decode([]byte(test.data), test.target)
		if err == nil || !strings.Contains(err.Error(), "claims a length") {
			t.Errorf("%s: decoding returned %v, want an error about the length", name, err)
		}
	}
}

func TestNilInPlaceOfAStructWithOptionalFieldsIsAnError(t *testing.T) {
	for name, data := range map[string]string{"the record": "\xc0", "a nested struct": "\x93\xc0\xc0\xc0"} {
		if err := decode([]byte(data), new(NewRule)); err == nil {
			t.Errorf("decoding nil in place of %s succeeded, want an error", name)
		}
	}
}
