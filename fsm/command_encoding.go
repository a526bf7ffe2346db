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

// numbered assigns numbers to the types of commands or results. The element at index n is a value of the type that is
// encoded as n. These numbers are stored, so they must never change.
type numbered []any

var resultTypes = numbered{
	nil, Done{}, PutManifestResult{}, DeleteTagsResult{}, SweepResult{}, PrincipalResult{}, DocumentResult{},
	errorNumber(0), &MissingError{}, &ReferencedError{}, &EpochError{}, PolicyResult{}, SweepBatchResult{},
}

// errorNumber is the stored form of an error with which a command was refused: an index into numberedErrors. The
// message isn't stored, because all nodes must store the same bytes, and messages change between versions of Pier and
// of Go.
type errorNumber int

// encodeTo writes values as MessagePack. Structs are written as arrays, without field names, so the order and the
// number of their fields are part of the format. Released structs only gain optional fields; see command_fields.go.
func encodeTo(w io.Writer, values ...any) error {
	for _, v := range values {
		register(reflect.TypeOf(v))
	}

	encoder := msgpack.GetEncoder()
	defer msgpack.PutEncoder(encoder)

	encoder.Reset(w)
	encoder.UseArrayEncodedStructs(true)
	return encoder.EncodeMulti(values...)
}

// decodeFrom is the inverse of encodeTo. The targets must be pointers.
func decodeFrom(r *bytes.Reader, targets ...any) (err error) {
	defer catchNilStruct(&err)

	for _, target := range targets {
		register(reflect.TypeOf(target))
	}

	decoder := msgpack.GetDecoder()
	defer msgpack.PutDecoder(decoder)
	decoder.Reset(r)

	if err := checkLengths(decoder, r); err != nil {
		return err
	}

	return decoder.DecodeMulti(targets...)
}

// encode encodes a record for the state file.
func encode(v any) ([]byte, error) {
	var b bytes.Buffer
	err := encodeTo(&b, v)
	return b.Bytes(), err
}

// decode decodes a record from the state file into v, which must be a pointer.
func decode(data []byte, v any) error {
	if err := decodeFrom(bytes.NewReader(data), v); err != nil {
		return fmt.Errorf("decode a record of the state: %w", err)
	}
	return nil
}

// encodeTyped encodes the number that the table assigns to v's type, then the header values, and then v.
func encodeTyped(table numbered, v any, header ...any) ([]byte, error) {
	hasSameType := func(known any) bool { return reflect.TypeOf(known) == reflect.TypeOf(v) }

	typeNumber := slices.IndexFunc(table, hasSameType)
	if typeNumber <= 0 {
		return nil, fmt.Errorf("%T is not a known type of command or result", v)
	}

	buf := bytes.NewBuffer([]byte{byte(typeNumber)})
	err := encodeTo(buf, append(header, v)...)
	return buf.Bytes(), err
}

// decodeTyped is the inverse of encodeTyped. The elements of header must be pointers. decodeTyped returns an
// *UnknownCommandError if the table lacks the encoded type number.
func decodeTyped(table numbered, data []byte, header ...any) (any, error) {
	if len(data) == 0 {
		return nil, errors.New("can't decode a command or result from empty data")
	}

	typeNumber := data[0]
	if int(typeNumber) >= len(table) || table[typeNumber] == nil {
		return nil, &UnknownCommandError{Type: typeNumber}
	}

	target := reflect.New(reflect.TypeOf(table[typeNumber]))
	if err := decodeFrom(bytes.NewReader(data[1:]), append(header, target.Interface())...); err != nil {
		return nil, fmt.Errorf("decode a %s: %w", target.Type().Elem(), err)
	}

	return target.Elem().Interface(), nil
}

// guard is the log entry header that stores the fields of a Guarded, if the command is wrapped in one.
type guard struct {
	Access uint64
	Name   string
}

// Encode encodes a command and its ID as the data of a Raft log entry. It fails if the command's type has no number.
func Encode(id CommandID, cmd Command) ([]byte, error) {
	var header *guard
	if guarded, ok := cmd.(Guarded); ok {
		header = &guard{Access: guarded.Access, Name: guarded.By}
		cmd = guarded.Command
	}

	return encodeTyped(commandTypes, cmd, &id, header)
}

// Decode is the inverse of Encode. It returns an *UnknownCommandError if this version of Pier doesn't know the
// command's type, and another error if the data is malformed.
func Decode(data []byte) (CommandID, Command, error) {
	var id CommandID
	var header *guard
	decoded, err := decodeTyped(commandTypes, data, &id, &header)
	if err != nil {
		return id, nil, err
	}

	cmd := decoded.(Command)
	if header != nil {
		cmd = Guarded{Access: header.Access, By: header.Name, Command: cmd}
	}

	return id, cmd, nil
}

// encodeWrapper encodes a command that consists of one field and an inner command, which may be nil.
func encodeWrapper(encoder *msgpack.Encoder, field any, inner Command) error {
	if inner == nil {
		return encoder.EncodeMulti(field, nil)
	}

	data, err := Encode(CommandID{}, inner)
	if err != nil {
		return err
	}

	return encoder.EncodeMulti(field, data)
}

// decodeWrapper is the inverse of encodeWrapper. It refuses the forbidden types of inner commands, so that the depth of
// the recursion is limited.
func decodeWrapper(decoder *msgpack.Decoder, field any, inner *Command, forbidden ...byte) error {
	var data []byte
	err := decoder.DecodeMulti(field, &data)
	if err != nil || len(data) == 0 {
		return err
	}
	if slices.Contains(forbidden, data[0]) {
		return errors.New("these commands can't be nested")
	}

	_, *inner, err = Decode(data)
	return err
}

// encodeResult encodes the result of a command, or err if the command was refused. An error that has neither a type
// number nor a place in numberedErrors is encoded as ErrCommandInvalid.
func encodeResult(result Result, err error) []byte {
	switch err.(type) {
	case nil:
	case *MissingError, *ReferencedError, *EpochError:
		result = err
	default:
		i := slices.IndexFunc(numberedErrors, func(known error) bool { return errors.Is(err, known) })
		result = errorNumber(max(0, i))
	}

	// Encoding can't fail, because resultTypes lists every type of result.
	data, _ := encodeTyped(resultTypes, result)
	return data
}

// DecodeResult decodes the result of a command, as returned by ApplyBatch. If the state refused the command,
// DecodeResult returns the refusal as an error, which callers can test with errors.Is or errors.As. DecodeResult also
// fails if the data is malformed.
func DecodeResult(data []byte) (Result, error) {
	result, err := decodeTyped(resultTypes, data)
	if err != nil {
		return nil, err
	}

	switch refusal := result.(type) {
	case error:
		return nil, refusal
	case errorNumber:
		if refusal < 0 || int(refusal) >= len(numberedErrors) {
			return nil, ErrCommandInvalid
		}
		return nil, numberedErrors[refusal]
	}

	return result, nil
}
