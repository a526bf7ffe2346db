package fsm

import (
	"bytes"
	"reflect"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
	"github.com/vmihailenco/msgpack/v5"

	"pier/test/kit/diff"
)

// OldRule and oldCommand stand for released types, and NewRule and newCommand for the same types two releases later.
// The rules are embedded in the way that PolicyUse embeds Policy.
type OldRule struct{ Name string }

type oldCommand struct {
	OldRule
	Nested  OldRule
	List    []OldRule
	Pointer *OldRule
}

type NewRule struct {
	Name    string
	Tags    []string  `level:"4"`
	Expires time.Time `level:"4"`
	Limit   *int      `level:"5"`
}

type newCommand struct {
	NewRule
	Nested  NewRule
	List    []NewRule
	Pointer *NewRule
	Ignored NewRule `msgpack:"-"`
	Extra   NewRule `level:"4"`
}

func (newCommand) apply(*change) (Result, error) { return Done{}, nil }

func mustEncode(t *testing.T, v any) []byte {
	t.Helper()

	data, err := encode(v)
	succeed(t, err)
	return data
}

func TestEmptyOptionalFieldsKeepTheEncodingAndLevel(t *testing.T) {
	old := OldRule{Name: "a"}
	want := mustEncode(t, oldCommand{OldRule: old, Nested: old, List: []OldRule{old}, Pointer: &old})

	for _, tags := range [][]string{nil, {}} {
		rule := NewRule{Name: "a", Tags: tags}
		cmd := newCommand{NewRule: rule, Nested: rule, List: []NewRule{rule}, Pointer: &rule}
		cmd.Extra.Tags = tags
		cmd.Ignored.Limit = new(1)

		if got := mustEncode(t, cmd); !bytes.Equal(got, want) {
			t.Errorf("encoding with the tags %#v = %x, want %x", tags, got, want)
		}
		if got := LevelOf(cmd); got != 1 {
			t.Errorf("level with the tags %#v = %d, want 1", tags, got)
		}
	}
}

func TestOptionalFieldsNeedTheirLevel(t *testing.T) {
	tagged := NewRule{Tags: []string{"a"}}
	cases := map[string]struct {
		cmd   newCommand
		level int
	}{
		"in the command":        {newCommand{Extra: NewRule{Name: "a"}}, 4},
		"in an embedded struct": {newCommand{NewRule: tagged}, 4},
		"in a nested struct":    {newCommand{Nested: tagged}, 4},
		"in a slice":            {newCommand{List: []NewRule{{}, tagged, {}}}, 4},
		"behind a pointer":      {newCommand{Pointer: &tagged}, 4},
		"in an optional field":  {newCommand{Extra: NewRule{Limit: new(1)}}, 5},
		"a time":                {newCommand{Nested: NewRule{Expires: time.Unix(1, 0)}}, 4},
		"a pointer to zero":     {newCommand{Limit: new(0)}, 5},
	}

	for name, c := range cases {
		t.Run(name, func(t *testing.T) {
			restricted := Restricted{Command: c.cmd}
			guarded := Guarded{Command: restricted}
			for _, cmd := range []Command{c.cmd, restricted, guarded, Audited{Command: guarded}} {
				if got := LevelOf(cmd); got != c.level {
					t.Errorf("level of the %T = %d, want %d", cmd, got, c.level)
				}
			}

			data := mustEncode(t, c.cmd)
			reused := newCommand{NewRule: tagged, Extra: tagged}
			succeed(t, decode(data, &reused))
			if d := diff.Of(c.cmd, reused); d != "" {
				t.Errorf("the decoded command differs %s", d)
			}

			if err := decode(data, new(oldCommand)); err == nil {
				t.Error("decoding by a version without the field: got no error, want one")
			}
		})
	}
}

func TestNilAndEmptyOptionalSlicesEncodeIdentically(t *testing.T) {
	want := mustEncode(t, []any{"a", nil, time.Time{}, 1})

	for _, tags := range [][]string{nil, {}} {
		if got := mustEncode(t, NewRule{Name: "a", Tags: tags, Limit: new(1)}); !bytes.Equal(got, want) {
			t.Errorf("encoding with the tags %#v = %x, want %x", tags, got, want)
		}
	}
}

func TestMissingAndUnknownFieldsAreRefused(t *testing.T) {
	for _, fields := range [][]any{nil, {}, {"a", nil, time.Time{}, 1, "unknown"}} {
		if err := decode(mustEncode(t, fields), new(NewRule)); err == nil {
			t.Errorf("decoding %#v: got no error, want one", fields)
		}
	}
}

// Decoding must work for a type that this process has never encoded, as happens when a node reads records after a
// restart.
func TestDecodingWorksForATypeThatWasNeverEncoded(t *testing.T) {
	var got []struct {
		Name    string
		Comment string `level:"4"`
	}

	succeed(t, decode(mustEncode(t, []OldRule{{Name: "a"}}), &got))
	if len(got) != 1 || got[0].Name != "a" {
		t.Errorf("decoded records = %+v, want one with the name a", got)
	}
}

// Our encoder for structs with optional fields must produce the same bytes as the msgpack library. Otherwise adding the
// first optional field to a struct would change its encoding.
func TestLayoutsEncodeLikeTheLibrary(t *testing.T) {
	for _, example := range storedExamples() {
		v := reflect.ValueOf(example)
		if v.Kind() != reflect.Struct || isEnvelope(v.Type()) {
			continue
		}

		var got bytes.Buffer
		encoder := msgpack.NewEncoder(&got)
		encoder.UseArrayEncodedStructs(true)
		succeed(t, register(v.Type()).encode(encoder, v))

		if want := mustEncode(t, example); !bytes.Equal(got.Bytes(), want) {
			t.Errorf("encoding of %T = %x, want %x", example, got.Bytes(), want)
		}
	}
}

func FuzzDecodeOptionalFields(f *testing.F) {
	f.Add([]byte("\x92\xa1a\x91\xa1b"))

	f.Fuzz(func(t *testing.T, data []byte) {
		var rule NewRule
		if decode(data, &rule) != nil {
			return
		}

		want := mustEncode(t, rule)
		succeed(t, decode(want, &rule))
		if got := mustEncode(t, rule); !bytes.Equal(got, want) {
			t.Errorf("second encoding = %x, want %x", got, want)
		}
	})
}

func BenchmarkEncoding(b *testing.B) {
	var cmd Command = Guarded{Command: image("team/app", []digest.Digest{blobDigest(0)}, "", "latest")}
	entry, _ := Encode(CommandID{}, cmd)
	record, _ := encode(releasedRecords()["manifest"])

	for name, step := range map[string]func(){
		"level":          func() { LevelOf(cmd) },
		"encode-command": func() { Encode(CommandID{}, cmd) },
		"decode-command": func() { Decode(entry) },
		"decode-record":  func() { decode(record, new(manifestRecord)) },
	} {
		b.Run(name, func(b *testing.B) {
			for b.Loop() {
				step()
			}
		})
	}
}
