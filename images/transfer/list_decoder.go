package transfer

import (
	"bufio"
	"encoding/json"
	"errors"
	"fmt"
	"io"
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
}

// streamable is the content of a file that a listDecoder reads.
type streamable interface {
	decode(*listDecoder) error
}

// readListFile decodes a file. The error matches fs.ErrNotExist if there is no such file.
func readListFile(in files, name string, into streamable) error {
	f, err := in.open(name)
	if err != nil {
		return err
	}
	defer func() { _ = f.Close() }()

	if err := decodeList(f, f.size, into); err != nil {
		return fmt.Errorf("%.200s is invalid: %.200s", name, err)
	}
	return nil
}

// decodeList decodes JSON text that is size bytes long.
func decodeList(content io.Reader, size int64, into streamable) error {
	if size > maxListSize {
		return fmt.Errorf("the file has more than %d MiB", maxListSize>>20)
	}

	in := &io.LimitedReader{R: bufio.NewReader(io.LimitReader(content, size)), N: maxEntrySize}
	d := &listDecoder{Decoder: json.NewDecoder(in), in: in}

	err := into.decode(d)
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

// countEntry accounts for an entry that stays in memory.
func (d *listDecoder) countEntry() error {
	d.entries++
	if d.entries > freeEntries+d.InputOffset()/minEntrySize {
		return fmt.Errorf("the file has more than %d entries that are too short to hold a digest", freeEntries)
	}
	return nil
}

// decodeValue reads a small value in one piece.
func decodeValue[T any](into *T, d *listDecoder) error {
	return d.Decode(into)
}

// decodeSlice reads an array of small values.
func decodeSlice[T any](into *[]T, d *listDecoder) error {
	return d.each('[', func() error {
		var value T
		if err := d.Decode(&value); err != nil {
			return err
		}

		*into = append(*into, value)
		return d.countEntry()
	})
}

// decodeMap reads an object, and uses decode for each of its values.
func decodeMap[M ~map[K]V, K ~string, V any](into *M, d *listDecoder, decode func(*V, *listDecoder) error) error {
	*into = make(M)

	return d.object(func(key string) error {
		var value V
		if err := decode(&value, d); err != nil {
			return err
		}

		(*into)[K(key)] = value
		return d.countEntry()
	})
}

func (i *index) decode(d *listDecoder) error {
	return d.object(func(key string) error {
		if key == "manifests" {
			return decodeSlice(&i.Manifests, d)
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
			return decodeMap(&l.Repositories, d, (*delivered).decode)
		case "blobs":
			return decodeMap(&l.Blobs, d, decodeValue)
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
