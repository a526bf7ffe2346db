package html

import (
	"bytes"
	"encoding/csv"
	"strings"
)

// CSV is a Body that the browser downloads as a CSV file instead of displaying it. Name is the file name.
type CSV struct {
	Name string
	Rows [][]string
}

func (CSV) page() string { return "" }

// encode renders the table as a CSV file. It escapes the cells of table.Rows in place.
func (table CSV) encode() (Page, error) {
	for _, row := range table.Rows {
		for i, cell := range row {
			// Spreadsheets would evaluate a cell that starts like a formula. A leading quote turns it into plain text.
			if strings.IndexAny(cell, "=+-@\t\r") == 0 {
				row[i] = "'" + cell
			}
		}
	}

	// Without a byte order mark, Excel reads the file in a local code page instead of UTF-8.
	body := bytes.NewBufferString("\ufeff")
	if err := csv.NewWriter(body).WriteAll(table.Rows); err != nil {
		return Page{}, err
	}
	return Page{Body: body.Bytes(), mediaType: "text/csv; charset=utf-8", attachment: table.Name}, nil
}
