package main

import (
	"fmt"
	"io"
	"slices"
	"strings"
	"time"
)

// column identifies the build and the number of images with which something was measured.
type column struct {
	build build
	size  int
}

// value is one measured quantity.
type value struct {
	quantity, unit string
	amount         float64
}

func millis(quantity string, d time.Duration) value { return value{quantity, "ms", d.Seconds() * 1000} }

func mebibytes(quantity string, size int64) value {
	return value{quantity, "MiB", float64(size) / (1 << 20)}
}

// report collects all measurements. The zero value is an empty report.
type report struct{ rows []row }

type row struct {
	name    string
	amounts map[column]float64
}

// add prints the values of an operation, and keeps them for the final table.
func (r *report) add(c column, operation string, values ...value) {
	var texts []string
	for _, v := range values {
		texts = append(texts, fmt.Sprintf("%s %s %s", v.quantity, formatAmount(v.amount), v.unit))

		name := fmt.Sprintf("%s: %s (%s)", operation, v.quantity, v.unit)
		i := slices.IndexFunc(r.rows, func(other row) bool { return other.name == name })
		if i < 0 {
			i = len(r.rows)
			r.rows = append(r.rows, row{name: name, amounts: map[column]float64{}})
		}
		r.rows[i].amounts[c] = v.amount
	}

	fmt.Printf("%-44s %s\n", operation, strings.Join(texts, ", "))
}

// print writes a Markdown table. The growth column compares the last size with the first. The builds are compared with
// each other at the last size.
func (r *report) print(w io.Writer, builds []build, sizes []int) {
	lines := make([]string, len(r.rows))
	header := fmt.Sprintf("| %-64s |", "")
	rule := "|---|"

	addColumn := func(heading string, cell func(row) string) {
		header += fmt.Sprintf(" %11s |", heading)
		rule += "---:|"
		for i, row := range r.rows {
			lines[i] += fmt.Sprintf(" %11s |", cell(row))
		}
	}

	first, last := sizes[0], sizes[len(sizes)-1]
	for _, b := range builds {
		for _, size := range sizes {
			addColumn(fmt.Sprintf("%s %d", b.name, size), func(r row) string { return r.cell(column{b, size}) })
		}
		if len(sizes) > 1 {
			addColumn("growth", func(r row) string { return r.ratio(column{b, last}, column{b, first}) })
		}
	}
	if len(builds) > 1 {
		addColumn("new / old", func(r row) string { return r.ratio(column{builds[1], last}, column{builds[0], last}) })
	}

	fmt.Fprintf(w, "\n%s\n%s\n", header, rule)
	for i, row := range r.rows {
		fmt.Fprintf(w, "| %-64s |%s\n", row.name, lines[i])
	}
}

func (r row) cell(c column) string {
	amount, measured := r.amounts[c]
	if !measured {
		return "-"
	}
	return formatAmount(amount)
}

func (r row) ratio(c, base column) string {
	amount, measured := r.amounts[c]
	if !measured || r.amounts[base] == 0 {
		return "-"
	}
	return fmt.Sprintf("%.2f", amount/r.amounts[base])
}

func formatAmount(amount float64) string {
	return strings.TrimSuffix(fmt.Sprintf("%.1f", amount), ".0")
}
