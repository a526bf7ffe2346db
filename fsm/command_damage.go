package fsm

import (
	"bytes"
	"fmt"
	"io"
	"reflect"

	"github.com/vmihailenco/msgpack/v5"
	"github.com/vmihailenco/msgpack/v5/msgpcode"
)

// A damaged command or record must cause an error. This file works around two cases in which vmihailenco/msgpack v5.4.1
// ends the process instead.

// checkLengths fails if an array or a string claims to be longer than the rest of the data. The library allocates the
// claimed length before it reads anything (decodeSliceValue and readN), so one wrong byte could exhaust the memory.
// The decoder must read from r. If the check succeeds, r is back at its original position.
func checkLengths(decoder *msgpack.Decoder, r *bytes.Reader) error {
	start := r.Size() - int64(r.Len())

	for r.Len() > 0 {
		if err := skipToken(decoder, r); err != nil {
			return err
		}
	}

	_, err := r.Seek(start, io.SeekStart)
	return err
}

// skipToken skips the header of an array, or a whole value of another type. Unlike Decoder.Skip, it neither recurses
// into arrays nor copies strings, which can be whole manifests.
func skipToken(decoder *msgpack.Decoder, r *bytes.Reader) error {
	code, err := decoder.PeekCode()
	if err != nil {
		return err
	}

	isArray := msgpcode.IsFixedArray(code) || code == msgpcode.Array16 || code == msgpcode.Array32

	var length int
	switch {
	case isArray:
		length, err = decoder.DecodeArrayLen()
	case msgpcode.IsString(code) || msgpcode.IsBin(code):
		length, err = decoder.DecodeBytesLen()
	default:
		return decoder.Skip()
	}
	if err != nil {
		return err
	}

	// Each element of an array takes at least one byte. On a 32-bit machine, a large length becomes negative.
	if length < 0 || length > r.Len() {
		return fmt.Errorf("a value claims a length of %d, but only %d bytes follow", uint32(length), r.Len())
	}

	if isArray {
		return nil
	}

	_, err = r.Seek(int64(length), io.SeekCurrent)
	return err
}

// catchNilStruct must be deferred. It turns a panic into an error if the library has found nil in place of a struct
// with a registered decoder (decodeNilValue). Other panics continue, because a fault in the mapped state file must
// reach boltfile.Catch.
func catchNilStruct(err *error) {
	switch cause := recover().(type) {
	case nil:
	case *reflect.ValueError:
		*err = fmt.Errorf("a struct is missing from the data: %w", cause)
	default:
		panic(cause)
	}
}
