package markdown

import (
	"bytes"
	"errors"

	"github.com/yuin/goldmark/ast"
	"github.com/yuin/goldmark/parser"
	"github.com/yuin/goldmark/text"
)

// goldmark v1.8.7 has no limits and can't be canceled, yet some input takes it quadratic time or memory. These limits
// depend on no clock, so a document looks the same on a busy node.
const (
	// maxSource is the size of the largest document, in bytes.
	maxSource = 512 << 10
	// maxEscapedPipes exists because the table extension compares each `\|` with each code span.
	maxEscapedPipes = 500
	// maxDepth limits the nesting of quotes and lists, whose levels are all visited for each line.
	maxDepth = 24

	// maxCost is the budget for one document. One unit stands for scanning one byte.
	maxCost = 32 << 20
	// nodeCost is charged for each node that may be allocated, and outputCost for each byte that may be repeated.
	nodeCost   = 512
	outputCost = 128
)

var errTooComplex = errors.New("the document is too complex")

// budget charges the worst case of each step before goldmark takes it, and panics with errTooComplex when the total
// exceeds maxCost. It acts as the parser's context, its first inline parser and its first paragraph transformer.
type budget struct {
	parser.Context
	spent int64
}

func (b *budget) charge(count, cost int) {
	b.spent += int64(count) * int64(cost)
	if b.spent > maxCost {
		panic(errTooComplex)
	}
}

// SetOpenedBlocks charges for opening or closing a block, and enforces maxDepth.
func (b *budget) SetOpenedBlocks(blocks []parser.Block) {
	if len(blocks) > maxDepth {
		panic(errTooComplex)
	}

	b.charge(1, nodeCost)
	b.Context.SetOpenedBlocks(blocks)
}

// OpenedBlocks charges for a line, for which the parser keeps a record at each level of nesting.
func (b *budget) OpenedBlocks() []parser.Block {
	blocks := b.Context.OpenedBlocks()
	b.charge(len(blocks), outputCost)
	return blocks
}

// Reference charges for a use of a link definition, which repeats the definition in the output.
func (b *budget) Reference(label string) (parser.Reference, bool) {
	reference, found := b.Context.Reference(label)
	if found {
		b.charge(len(reference.Destination())+len(reference.Title()), outputCost)
	}
	return reference, found
}

// Trigger returns the characters at which the parser may search a whole block for a counterpart.
func (b *budget) Trigger() []byte { return []byte("![]<(*_~`") }

// Parse charges for such a search, and leaves the character to the real parsers.
func (b *budget) Parse(block ast.Node, _ text.Reader, _ parser.Context) ast.Node {
	lines := block.Lines()
	size := lines.At(lines.Len()-1).Stop - lines.At(0).Start

	b.charge(1, nodeCost+size)
	return nil
}

// Transform charges for looking for link definitions in a paragraph, and for turning it into a table, in which short
// rows are padded with empty cells.
func (b *budget) Transform(paragraph *ast.Paragraph, reader text.Reader, _ parser.Context) {
	lines := paragraph.Lines()

	columns := 1
	for i := range lines.Len() {
		line := lines.At(i)
		columns = max(columns, bytes.Count(line.Value(reader.Source()), []byte("|")))
	}

	b.charge(lines.Len(), lines.Len()+columns*nodeCost)
}
