package cli

import (
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/jedib0t/go-pretty/v6/text"
)

const (
	// columnGap is the number of spaces between two columns.
	columnGap = 2
	// minColumnWidth is the width below which a column is never truncated.
	minColumnWidth = 6
)

// table lays out rows of cells. Widths are measured in terminal columns, of which a wide character takes two.
type table struct {
	// titles is nil for a table without a header. Otherwise rows starts with the header.
	titles []string
	// optional has the titles of the columns that may be hidden, the most important first.
	optional []string
	rows     [][]string
	// widths has the width of each column, including its gap. It is 0 for a hidden column.
	widths []int
}

// measure gives each column the width of its widest cell, and hides the empty columns whose title ends with "?".
func (t *table) measure() {
	for _, row := range t.rows {
		for i, cell := range row {
			if i == len(t.widths) {
				t.widths = append(t.widths, 0)
			}
			t.widths[i] = max(t.widths[i], text.StringWidthWithoutEscSequences(cell)+columnGap)
		}
	}

	for i, title := range t.titles {
		hasValue := func(row []string) bool { return i < len(row) && row[i] != "" && row[i] != "-" }
		if strings.HasSuffix(title, "?") && !slices.ContainsFunc(t.rows[1:], hasValue) {
			t.widths[i] = 0
		}
	}
}

func (t *table) width() int {
	total := -columnGap
	for _, width := range t.widths {
		total += width
	}
	return total
}

// fit hides the optional columns for which there is no space, and truncates the others if that isn't enough. It
// reports whether anything was left out.
func (t *table) fit(limit int) bool {
	full := slices.Clone(t.widths)
	for _, title := range t.optional {
		t.widths[slices.Index(t.rows[0], title)] = 0
	}

	for _, title := range t.optional {
		i := slices.Index(t.rows[0], title)
		if t.width()+full[i] <= limit {
			t.widths[i] = full[i]
		}
	}

	for t.width() > limit {
		// The first column identifies the row, so it may stay twice as wide as the others.
		weights := slices.Clone(t.widths)
		weights[0] /= 2

		widest := slices.Index(weights, slices.Max(weights))
		if t.widths[widest] <= minColumnWidth+columnGap {
			break
		}
		t.widths[widest]--
	}

	return !slices.Equal(full, t.widths)
}

func (t *table) print(w io.Writer) {
	for _, row := range t.rows {
		var line strings.Builder
		for i, cell := range row {
			if width := t.widths[i]; width > 0 {
				line.WriteString(text.Pad(text.Snip(cell, width-columnGap, "…"), width, ' '))
			}
		}
		fmt.Fprintln(w, strings.TrimRight(line.String(), " "))
	}
}
