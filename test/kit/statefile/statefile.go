// Package statefile damages state files in the way that a failing disk does, behind bbolt's back.
package statefile

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"testing"
)

// These constants describe bbolt's file format; see package boltfile.
const (
	headerSize       = 16
	elementSize      = 16
	bucketHeaderSize = 16
	branchFlag       = 1
	bucketFlag       = 1

	metaPageSize    = 24
	metaRoot        = 32
	metaTransaction = 64
)

// record is a key, directly followed by its value, at an offset in the file.
type record struct {
	bucket string
	offset int
	data   []byte
}

// FlipRandom inverts one bit in a key or value of the file at path, and describes the place. It chooses the bucket
// first, so that small buckets are hit as often as large ones. Nothing may write to the file meanwhile.
func FlipRandom(t testing.TB, path string, random *rand.Rand) string {
	t.Helper()
	records := readRecords(t, path)

	inSameBucket := func(a, b record) bool { return a.bucket == b.bucket }
	buckets := slices.CompactFunc(slices.Clone(records), inSameBucket)
	bucket := buckets[random.IntN(len(buckets))].bucket
	records = slices.DeleteFunc(records, func(r record) bool { return r.bucket != bucket })

	r := records[random.IntN(len(records))]
	position := random.IntN(len(r.data))
	mask := byte(1) << random.IntN(8)
	r.flip(t, path, position, mask)

	return fmt.Sprintf("bit %#x in byte %d of %s/%.40q", mask, position, bucket, r.data)
}

// Flip inverts the bits of mask in the last byte of text, in the first record of a bucket that contains the text.
func Flip(t testing.TB, path, bucket, text string, mask byte) {
	t.Helper()

	for _, r := range readRecords(t, path) {
		if start := bytes.Index(r.data, []byte(text)); r.bucket == bucket && start >= 0 {
			r.flip(t, path, start+len(text)-1, mask)
			return
		}
	}

	t.Fatalf("no record in the bucket %s contains %q", bucket, text)
}

func (r record) flip(t testing.TB, path string, position int, mask byte) {
	t.Helper()

	file, err := os.OpenFile(path, os.O_WRONLY, 0)
	if err != nil {
		t.Fatal(err)
	}

	_, err = file.WriteAt([]byte{r.data[position] ^ mask}, int64(r.offset+position))
	if err := errors.Join(err, file.Close()); err != nil {
		t.Fatal(err)
	}
}

// readRecords lists the records of the file's last transaction, bucket by bucket.
func readRecords(t testing.TB, path string) []record {
	t.Helper()

	data, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}

	f := image(data)
	meta := 0
	if f.uint64(f.page(1)+metaTransaction) > f.uint64(metaTransaction) {
		meta = f.page(1)
	}

	return f.records(f.page(f.uint64(meta+metaRoot)), "")
}

// image is the content of a bbolt file.
type image []byte

func (f image) uint16(at int) int { return int(binary.NativeEndian.Uint16(f[at:])) }
func (f image) uint32(at int) int { return int(binary.NativeEndian.Uint32(f[at:])) }
func (f image) uint64(at int) int { return int(binary.NativeEndian.Uint64(f[at:])) }
func (f image) page(id int) int   { return id * f.uint32(metaPageSize) }

// records lists the records in and below the page at the given offset, which belongs to the named top-level bucket.
func (f image) records(page int, bucket string) []record {
	isBranch := f.uint16(page+8) == branchFlag

	var records []record
	for i := range f.uint16(page + 10) {
		element := page + headerSize + i*elementSize
		if isBranch {
			records = append(records, f.records(f.page(f.uint64(element+8)), bucket)...)
			continue
		}

		key := element + f.uint32(element+4)
		value := key + f.uint32(element+8)
		end := value + f.uint32(element+12)
		if f.uint32(element)&bucketFlag == 0 {
			records = append(records, record{bucket: bucket, offset: key, data: f[key:end]})
			continue
		}

		// A small bucket has no root page, and is stored inside its value.
		root := cmp.Or(f.page(f.uint64(value)), value+bucketHeaderSize)
		records = append(records, f.records(root, cmp.Or(bucket, string(f[key:value])))...)
	}

	return records
}
