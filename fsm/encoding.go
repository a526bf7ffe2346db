package fsm

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"reflect"
	"slices"

	"github.com/vmihailenco/msgpack/v5"
)

// numbered has a value of each type, at the index that stands for the type in the log. An index never changes,
// and TestGoldenBytes fails if two commands have the same one.
type numbered []any

var (
	commandTypes = []numbered{
		blobCommands, documentCommands, sweepCommands,
		purgeCommands, holdCommands, inviteCommands, manifestCommands, nodeCommands,
		policyCommands, principalCommands, repositoryCommands, restoreCommands, settingCommands, tagCommands, renewCommands,
		tokenCommands, mirrorCommands, replicationCommands,
	}
	resultTypes = []numbered{{
		nil, Done{}, PutManifestAnswer{}, DeleteTagsAnswer{}, SweepAnswer{}, PrincipalAnswer{}, DocumentAnswer{},
		errorNumber(0), &MissingError{}, &ReferencedError{}, &EpochError{}, PolicyAnswer{},
	}}
)

// errorNumber is an error in a remembered answer, as an index in numberedErrors. The answer has no text, since
// all nodes must store the same bytes, and texts change with versions of Pier and of Go.
type errorNumber int

// encodeTo writes values as MessagePack, and structs without the names of their fields.
func encodeTo(w io.Writer, values ...any) error {
	enc := msgpack.GetEncoder()
	defer msgpack.PutEncoder(enc)
	enc.Reset(w)
	enc.UseArrayEncodedStructs(true)
	return enc.EncodeMulti(values...)
}

// encode encodes a record for the state file.
func encode(v any) ([]byte, error) {
	var b bytes.Buffer
	err := encodeTo(&b, v)
	return b.Bytes(), err
}

// decode reads a record of the file.
func decode(data []byte, v any) error {
	if err := msgpack.Unmarshal(data, v); err != nil {
		return fmt.Errorf("decode a record of the state: %w", err)
	}
	return nil
}

// encodeTyped writes the number of v's type, the header and v.
func encodeTyped(tables []numbered, v any, header ...any) ([]byte, error) {
	kind := 0
	for _, t := range tables {
		kind = max(kind, slices.IndexFunc(t, func(known any) bool { return reflect.TypeOf(known) == reflect.TypeOf(v) }))
	}
	if kind <= 0 {
		return nil, fmt.Errorf("%T is not a known type of command or answer", v)
	}
	b := bytes.NewBuffer([]byte{byte(kind)})
	err := encodeTo(b, append(header, v)...)
	return b.Bytes(), err
}

// decodeTyped reads what encodeTyped wrote. The elements of header must be pointers. For an unknown type it returns an
// *UnknownCommandError.
func decodeTyped(tables []numbered, data []byte, header ...any) (any, error) {
	if len(data) == 0 {
		return nil, errors.New("decode an entry: it is empty")
	}
	at := slices.IndexFunc(tables, func(t numbered) bool { return int(data[0]) < len(t) && t[data[0]] != nil })
	if at < 0 {
		return nil, &UnknownCommandError{Type: data[0]}
	}
	v := reflect.New(reflect.TypeOf(tables[at][data[0]]))
	dec := msgpack.GetDecoder()
	defer msgpack.PutDecoder(dec)
	dec.Reset(bytes.NewReader(data[1:]))
	if err := dec.DecodeMulti(append(header, v.Interface())...); err != nil {
		return nil, fmt.Errorf("decode a %s: %w", v.Type().Elem(), err)
	}
	return v.Elem().Interface(), nil
}

// guard has the fields of a Guarded that are stored in the log beside its command.
type guard struct {
	Access uint64
	Name   string
}

// Encode encodes a command for the log.
func Encode(id CommandID, c Command) ([]byte, error) {
	var by *guard
	if g, ok := c.(Guarded); ok {
		by, c = &guard{g.Access, g.By}, g.Command
	}
	return encodeTyped(commandTypes, c, &id, by)
}

// Decode decodes what Encode returned. For an unknown type it returns an *UnknownCommandError.
func Decode(data []byte) (CommandID, Command, error) {
	var id CommandID
	var by *guard
	v, err := decodeTyped(commandTypes, data, &id, &by)
	if err != nil {
		return id, nil, err
	}
	if by != nil {
		return id, Guarded{Access: by.Access, By: by.Name, Command: v.(Command)}, nil
	}
	return id, v.(Command), nil
}

func encodeResult(a Answer, err error) []byte {
	switch err.(type) {
	case nil:
	case *MissingError, *ReferencedError, *EpochError:
		a = err
	default:
		i := slices.IndexFunc(numberedErrors, func(known error) bool { return errors.Is(err, known) })
		a = errorNumber(max(0, i))
	}
	data, _ := encodeTyped(resultTypes, a) // can't fail: each answer is in the table
	return data
}

// DecodeAnswer returns the answer to a command, or the typed error with which the state refused it.
func DecodeAnswer(data []byte) (Answer, error) {
	answer, err := decodeTyped(resultTypes, data)
	switch a := answer.(type) {
	case error:
		return nil, a
	case errorNumber:
		if a < 0 || int(a) >= len(numberedErrors) {
			return nil, ErrCommandInvalid
		}
		return nil, numberedErrors[a]
	}
	return answer, err
}
