package report

import (
	"bufio"
	"bytes"
	"cmp"
	"compress/flate"
	"encoding/binary"
	"io"
	"reflect"
	"time"
)

// This file packs the entries of a report for the cache, where they take a small fraction of their usual memory.
// Unpacking is many times faster than parsing, and lets equal texts share their memory. The format never leaves the
// process: it is a compressed sequence of numbers and texts, in which a repeated text is replaced by its number.

// contents describes the entries that a header leaves out.
type contents struct {
	findings, statements, packages int
	// reopens reports whether a VEX statement keeps a finding open.
	reopens bool
	// size is how many bytes the unpacked entries take without the packages, and packagesSize is what those add.
	size, packagesSize int64
	// parseMemory is how many bytes it takes to parse the document again.
	parseMemory int64
}

// pack splits a report into its header and its packed entries.
func pack(report *Report) (*Report, []byte) {
	var packed bytes.Buffer
	compressor, _ := flate.NewWriter(&packed, flate.BestSpeed) // Only an invalid level fails.
	p := &packer{out: bufio.NewWriter(compressor), numbers: make(map[string]int64)}

	codeEntries(p, report)
	size := p.size
	codeList(p, &report.Packages, codePackage)

	// Writes to a bytes.Buffer don't fail.
	_ = p.out.Flush()
	_ = compressor.Close()

	header := *report
	header.dropEntries()
	header.contents = contents{
		findings:     len(report.Findings),
		statements:   len(report.Statements),
		packages:     len(report.Packages),
		reopens:      report.mayReopen(),
		size:         size + aliasKeysSize*int64(report.otherIDs()),
		packagesSize: p.size - size,
	}
	return &header, bytes.Clone(packed.Bytes())
}

// unpack adds the entries that pack has returned to a copy of their header.
func unpack(packed []byte, into *Report, withPackages bool) error {
	u := &unpacker{in: bufio.NewReader(flate.NewReader(bytes.NewReader(packed)))}

	if into.Chart != nil {
		into.Chart = new(*into.Chart) // The cached header shares the original.
	}

	codeEntries(u, into)
	if withPackages {
		codeList(u, &into.Packages, codePackage)
	}
	return u.err
}

// dropEntries removes everything that pack doesn't leave in a header.
func (r *Report) dropEntries() {
	r.Findings = nil
	r.Statements = nil
	r.Packages = nil

	if r.Chart != nil {
		r.Chart = new(*r.Chart)
		r.Chart.Readme = ""
		r.Chart.Values = ""
	}
}

// codec either writes the values that it is given, or overwrites them with those that it reads. Both directions thus
// share one list of fields.
type codec interface {
	number(n *int64)
	text(text *string)
	// allocate notes that unpacking takes the given number of bytes.
	allocate(size int64)
}

// codeEntries codes all entries but the packages, which come last so that they needn't be unpacked.
func codeEntries(c codec, r *Report) {
	codeList(c, &r.Findings, codeFinding)
	codeList(c, &r.Statements, codeStatement)
	if r.Chart != nil {
		codeTexts(c, &r.Chart.Readme, &r.Chart.Values)
	}
}

func codeFinding(c codec, f *Finding) {
	codeTexts(c, &f.Package, &f.Version, &f.Fixed, &f.Program, &f.PURL, &f.Location, &f.Title, &f.ID, &f.URL)
	c.number((*int64)(&f.Severity))
	codeList(c, &f.Aliases, codec.text)
	codeList(c, &f.CVEs, codec.text)

	var dismissals []Dismissal
	if f.Dismissal != nil {
		dismissals = []Dismissal{*f.Dismissal}
	}

	codeList(c, &dismissals, codeDismissal)
	if len(dismissals) > 0 {
		f.Dismissal = &dismissals[0]
	}
}

func codeDismissal(c codec, d *Dismissal) {
	codeTexts(c, (*string)(&d.Status), &d.Author, &d.Reason)
	codeTime(c, &d.Time)
}

func codeStatement(c codec, s *Statement) {
	codeTexts(c, &s.ID, (*string)(&s.Status), &s.Author, &s.Reason)
	codeTime(c, &s.Time)
	codeList(c, &s.Aliases, codec.text)
	codeList(c, &s.Products, codeProduct)
}

func codeProduct(c codec, p *Product) {
	codeComponent(c, &p.Component)
	codeList(c, &p.Subcomponents, codeComponent)
}

func codeComponent(c codec, part *Component) { codeTexts(c, &part.ID, &part.Name, &part.Version) }

func codePackage(c codec, p *Package) { codeTexts(c, &p.Name, &p.Version, &p.License) }

func codeTexts(c codec, texts ...*string) {
	for _, text := range texts {
		c.text(text)
	}
}

func codeTime(c codec, t *time.Time) {
	seconds := t.Unix()
	c.number(&seconds)

	nanoseconds := int64(t.Nanosecond())
	c.number(&nanoseconds)

	*t = time.Unix(seconds, nanoseconds).UTC()
}

func codeList[T any](c codec, list *[]T, codeElement func(codec, *T)) {
	length := int64(len(*list))
	c.number(&length)
	c.allocate(length * int64(reflect.TypeFor[T]().Size()))

	if length > int64(len(*list)) {
		*list = make([]T, length)
	}
	for i := range *list {
		codeElement(c, &(*list)[i])
	}
}

// packer is the codec that writes. A text is written as its length and its bytes, or as the negated number that it got
// on its first occurrence.
type packer struct {
	out     *bufio.Writer
	numbers map[string]int64
	size    int64 // how many bytes it takes to unpack what has been written
}

func (p *packer) allocate(size int64) { p.size += size }

func (p *packer) number(n *int64) {
	_, _ = p.out.Write(binary.AppendVarint(p.out.AvailableBuffer(), *n))
}

func (p *packer) text(text *string) {
	if number, isRepeated := p.numbers[*text]; isRepeated {
		p.number(new(-number))
		return
	}

	length := int64(len(*text))
	p.number(&length)
	if length == 0 {
		return
	}

	_, _ = p.out.WriteString(*text)
	p.numbers[*text] = int64(len(p.numbers) + 1)

	// Go rounds small allocations up, by about this many bytes on average.
	const padding = 8
	p.allocate(length + padding)
}

// unpacker is the codec that reads. After an error, it yields only zeros and empty texts.
type unpacker struct {
	in     *bufio.Reader
	texts  []string
	buffer []byte
	err    error
}

func (*unpacker) allocate(int64) {}

func (u *unpacker) number(n *int64) { *n = u.readNumber() }

func (u *unpacker) readNumber() int64 {
	n, err := binary.ReadVarint(u.in)
	u.err = cmp.Or(u.err, err)
	if u.err != nil {
		return 0
	}
	return n
}

func (u *unpacker) text(text *string) {
	length := u.readNumber()
	if length == 0 {
		return
	}
	if length < 0 {
		*text = u.texts[-length-1]
		return
	}

	if length > int64(len(u.buffer)) {
		u.buffer = make([]byte, length)
	}
	_, u.err = io.ReadFull(u.in, u.buffer[:length])

	*text = string(u.buffer[:length])
	u.texts = append(u.texts, *text)
}
