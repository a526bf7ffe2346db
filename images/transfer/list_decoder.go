package transfer

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"unique"
)

// These limits apply to index.json and pier-bundle.json, which grow with the size of a registry. An export decodes what
// it writes, so it is subject to the same limits as an import.
const (
	// maxListSize bounds the size of the file in bytes. A million images take about 700 MB.
	maxListSize = 1 << 30
	// maxEntrySize bounds the number of bytes that are read for one entry, such as an image with its annotations.
	maxEntrySize = 8 << 20
	// Beyond the first freeEntries, entries must have an average size of minEntrySize bytes, which real ones exceed
	// because of their digests. An empty object takes three bytes in the file, but a hundred in memory.
	freeEntries  = 100_000
	minEntrySize = 48
)

// listDecoder reads a large JSON file entry by entry, so that the text is never in memory as a whole, and the decoded
// entries stay in proportion to the file's size.
type listDecoder struct {
	*json.Decoder
	in      *io.LimitedReader // The limit is renewed for each entry.
	entries int64

	discard     bool         // If this is set, slices and maps are checked, but stay empty.
	interrupted func() error // This is called after each entry, unless it is nil.
}

// onlyChecking returns a variant of decode that keeps no entries, and that stops when ctx ends.
func onlyChecking(ctx context.Context, decode func(*listDecoder) error) func(*listDecoder) error {
	return func(d *listDecoder) error {
		d.discard = true
		d.interrupted = ctx.Err
		return decode(d)
	}
}

// readListFile decodes a file. The error matches fs.ErrNotExist if there is no such file.
func readListFile(in files, name string, decode func(*listDecoder) error) error {
	f, err := in.open(name)
	if err != nil {
		return err
	}
	defer func() { _ = f.Close() }()

	if err := decodeList(f, f.size, decode); err != nil {
		return fmt.Errorf("%.200s is invalid: %.200s", name, err)
	}
	return nil
}

// decodeList decodes JSON text that is size bytes long.
func decodeList(content io.Reader, size int64, decode func(*listDecoder) error) error {
	if size > maxListSize {
		return fmt.Errorf("the file has more than %d MiB", maxListSize>>20)
	}

	in := &io.LimitedReader{R: bufio.NewReader(io.LimitReader(content, size)), N: maxEntrySize}
	d := &listDecoder{Decoder: json.NewDecoder(in), in: in}

	err := decode(d)
	if err != nil && in.N == 0 {
		return fmt.Errorf("an entry has more than %d MiB", maxEntrySize>>20)
	}
	if err != nil {
		return err
	}

	if _, err := d.Token(); err != io.EOF {
		return errors.New("the file continues after its JSON value")
	}
	return nil
}

// each reads an array or an object that begins with the given delimiter, and calls next to consume each of its entries.
// It treats null as empty.
func (d *listDecoder) each(opening json.Delim, next func() error) error {
	token, err := d.Token()
	if err != nil || token == nil {
		return err
	}
	if token != opening {
		return fmt.Errorf("expected %s near byte %d", opening, d.InputOffset())
	}

	for d.More() {
		d.in.N = maxEntrySize
		if err := next(); err != nil {
			return err
		}
	}

	_, err = d.Token()
	return err
}

// object reads an object, and calls member to consume the value of each key.
func (d *listDecoder) object(member func(key string) error) error {
	return d.each('{', func() error {
		token, err := d.Token()
		if err != nil {
			return err
		}

		key, _ := token.(string) // The decoder accepts only strings as keys.
		return member(key)
	})
}

// skip consumes a value.
func (d *listDecoder) skip() error {
	return d.Decode(new(json.RawMessage))
}

// countEntry accounts for an entry that may stay in memory.
func (d *listDecoder) countEntry() error {
	d.entries++
	if d.entries > freeEntries+d.InputOffset()/minEntrySize {
		return fmt.Errorf("the file has more than %d entries that are too short to hold a digest", freeEntries)
	}

	if d.interrupted != nil {
		return d.interrupted()
	}
	return nil
}

// decodeValue reads a small value in one piece.
func decodeValue[T any](into *T, d *listDecoder) error {
	return d.Decode(into)
}

// decodeSlice reads an array of small values.
func decodeSlice[T any](into *[]T, d *listDecoder) error {
	return eachElement(d, func(value T) { *into = append(*into, value) })
}

// eachElement reads an array of small values, and passes each of them to keep.
func eachElement[T any](d *listDecoder, keep func(T)) error {
	return d.each('[', func() error {
		var value T
		if err := d.Decode(&value); err != nil {
			return err
		}

		if !d.discard {
			keep(value)
		}
		return d.countEntry()
	})
}

// decodeMap reads an object, and uses decode for each of its values.
func decodeMap[M ~map[K]V, K ~string, V any](into *M, d *listDecoder, decode func(*V, *listDecoder) error) error {
	*into = make(M)
	return eachMember(d, decode, func(key string, value V) { (*into)[K(key)] = value })
}

// skipMap consumes an object of any size whose values are small.
func skipMap[V any](d *listDecoder) error {
	return eachMember(d, decodeValue[V], func(string, V) {})
}

// eachMember reads an object, uses decode for each of its values, and passes the result to keep.
func eachMember[V any](d *listDecoder, decode func(*V, *listDecoder) error, keep func(key string, value V)) error {
	return d.object(func(key string) error {
		var value V
		if err := decode(&value, d); err != nil {
			return err
		}

		if !d.discard {
			keep(key, value)
		}
		return d.countEntry()
	})
}

func (i *index) decode(d *listDecoder) error {
	return d.object(func(key string) error {
		if key == "manifests" {
			return eachElement(d, func(listed indexEntry) {
				listed.MediaType = unique.Make(listed.MediaType).Value()
				i.Manifests = append(i.Manifests, listed)
			})
		}
		return d.skip()
	})
}

func (l *bundleList) decode(d *listDecoder) error {
	return d.object(func(key string) error {
		switch key {
		case "version":
			return d.Decode(&l.Version)
		case "previous":
			l.Previous = &delivery{}
			return d.object(func(key string) error { return l.Previous.decodeMember(d, key) })
		case "borrowed":
			return decodeMap(&l.Borrowed, d, decodeValue)
		case "repositories":
			return decodeMap(&l.Repositories, d, (*delivered).decodeLacking)
		case "blobs":
			return skipMap[origin](d)
		}
		return l.decodeMember(d, key)
	})
}

func (d *delivery) decodeMember(decoder *listDecoder, key string) error {
	switch key {
	case "name":
		return decoder.Decode(&d.Name)
	case "changes":
		return decodeMap(&d.Changes, decoder, decodeSlice)
	}
	return decoder.skip()
}

func (r *delivered) decode(d *listDecoder) error {
	return d.object(func(key string) error {
		switch key {
		case "tags":
			return decodeMap(&r.Tags, d, decodeValue)
		case "manifests":
			return decodeSlice(&r.Manifests, d)
		case "lacking":
			return decodeSlice(&r.Lacking, d)
		}
		return d.skip()
	})
}

// decodeLacking is like decode, but keeps only what an import needs.
func (r *delivered) decodeLacking(d *listDecoder) error {
	var all delivered
	err := all.decode(d)

	r.Lacking = all.Lacking
	return err
}
