package boltfile

import (
	"encoding/binary"
	"unsafe"

	bolt "go.etcd.io/bbolt"
)

// samplesPerBucket is the number of leaf pages that EstimateContent reads in each top-level bucket.
const samplesPerBucket = 128

// EstimateContent estimates how many bytes the keys and values of a database take, without free pages and without the
// unused parts of other pages. It reads a fixed number of evenly spaced pages, however large the file is (D. Knuth,
// "Estimating the efficiency of backtrack programs", 1975). tx must be read-only. Call it inside Guard, because a
// damaged page causes a panic.
func EstimateContent(tx *bolt.Tx) int64 { return newSampler(tx).database(tx) }

// sampler extrapolates the content of a B+tree from some of its pages.
type sampler struct {
	data     []byte
	pageSize uint64
	visited  int // the number of pages read
}

func newSampler(tx *bolt.Tx) *sampler {
	return &sampler{data: mappedPages(tx), pageSize: uint64(tx.DB().Info().PageSize)}
}

// mappedPages returns the bytes of the file that a read transaction sees. They are valid until the transaction ends.
func mappedPages(tx *bolt.Tx) []byte {
	// bbolt v1.5.0 gives the address of its mapping as an integer. The mapping can't move while tx is open.
	info := tx.DB().Info()
	start := *(**byte)(unsafe.Pointer(&info.Data))

	return unsafe.Slice(start, tx.Size())
}

func (s *sampler) database(tx *bolt.Tx) int64 {
	var total int64

	cursor := tx.Cursor()
	for name, _ := cursor.First(); name != nil; name, _ = cursor.Next() {
		total += s.tree(uint64(tx.Bucket(name).Root()), samplesPerBucket, 0)
	}

	return total
}

// tree estimates the bytes in a page and below it, from the given number of leaves.
func (s *sampler) tree(id uint64, samples, depth int) int64 {
	// A tiny bucket is stored inside its parent's page, and has the ID 0. Only a damaged tree exceeds maxDepth.
	const maxDepth = 64
	if id == 0 || depth > maxDepth {
		return 0
	}

	s.visited++
	size, children := rawPage(s.data[id*s.pageSize:]).content()
	if len(children) == 0 {
		return size
	}

	var below int64
	chosen := min(samples, len(children))
	for i := range chosen {
		middle := (2*i + 1) * len(children) / (2 * chosen)
		below += s.tree(children[middle], samples/chosen, depth+1)
	}

	return size + below*int64(len(children))/int64(chosen)
}

// content returns the bytes that a page's elements take, and the IDs of its child pages or nested buckets.
func (p rawPage) content() (size int64, children []uint64) {
	for i := range p.count() {
		size += int64(elementSize + len(p.key(i)))
		if p.flags() == branchFlag {
			children = append(children, p.child(i))
			continue
		}

		value, isBucket := p.value(i)
		size += int64(len(value))
		if isBucket {
			children = append(children, binary.NativeEndian.Uint64(value))
		}
	}

	return size, children
}
