package report

import (
	"cmp"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
)

// openVEXContext is how the context of an OpenVEX document begins.
const openVEXContext = "https://openvex.dev/ns"

// openVEX holds the fields that Pier reads from an OpenVEX document, version 0.0.1 or 0.2 (github.com/openvex/spec).
type openVEX struct {
	DocumentID  string              `json:"@id"`
	Author      string              `json:"author"`
	Timestamp   string              `json:"timestamp"`
	LastUpdated string              `json:"last_updated"`
	Tooling     string              `json:"tooling"`
	Statements  []*openVEXStatement `json:"statements"`
}

type openVEXStatement struct {
	Vulnerability *openVEXValue[openVEXVulnerability] `json:"vulnerability"`
	Products      []openVEXValue[openVEXProduct]      `json:"products"`
	Subcomponents []openVEXValue[openVEXComponent]    `json:"subcomponents"` // only in version 0.0.1
	Status        Status                              `json:"status"`
	Justification string                              `json:"justification"`
	Impact        string                              `json:"impact_statement"`
	Notes         string                              `json:"status_notes"`
	Timestamp     string                              `json:"timestamp"`
	LastUpdated   string                              `json:"last_updated"`
}

type openVEXVulnerability struct {
	URL     string   `json:"@id"`
	Name    string   `json:"name"`
	Aliases []string `json:"aliases"`
}

type openVEXProduct struct {
	openVEXComponent
	Subcomponents []openVEXValue[openVEXComponent] `json:"subcomponents"`
}

type openVEXComponent struct {
	ID          string                              `json:"@id"`
	Identifiers struct{ PURL, CPE23, CPE22 string } `json:"identifiers"`
	Hashes      struct {
		SHA256 string `json:"sha-256"`
	} `json:"hashes"`
}

// openVEXValue is a value that is a string in version 0.0.1, and an object in later versions.
type openVEXValue[T any] struct {
	text   string
	object *T
}

// UnmarshalJSON accepts both forms.
func (v *openVEXValue[T]) UnmarshalJSON(data []byte) error {
	if data[0] == '"' {
		return json.Unmarshal(data, &v.text)
	}
	return json.Unmarshal(data, &v.object)
}

// fields returns the object, which is empty if the value is a string or null.
func (v *openVEXValue[T]) fields() T {
	if v.object == nil {
		var empty T
		return empty
	}
	return *v.object
}

var openVEXStatuses = []Status{StatusNotAffected, StatusAffected, StatusFixed, StatusUnderInvestigation}

// report converts the document to a Report. One malformed statement makes the whole document invalid, because that
// statement may have been meant to withdraw another.
func (d openVEX) report() (*Report, error) {
	if len(d.Statements) > maxEntries {
		return nil, errTooMany
	}

	report := &Report{Format: "OpenVEX", Kind: KindVEX, Name: shortLine(d.DocumentID)}
	report.setTool(d.Tooling, "")
	report.Timestamp = firstTime(d.LastUpdated, d.Timestamp)
	author := shortLine(d.Author)

	for _, s := range d.Statements {
		if s == nil || s.Vulnerability == nil {
			return nil, errNoID
		}

		v := s.Vulnerability.fields()
		id := shortLine(cmp.Or(s.Vulnerability.text, v.Name, idInURL(v.URL)))
		if id == "" {
			return nil, errNoID
		}
		if !slices.Contains(openVEXStatuses, s.Status) {
			return nil, fmt.Errorf("%w: the status of %s must be one of %v", ErrInvalid, id, openVEXStatuses)
		}

		report.Statements = append(report.Statements, Statement{
			ID:       id,
			Aliases:  aliasesOf(id, v.Aliases...),
			Status:   s.Status,
			Author:   author,
			Reason:   reasonOf(s.Justification, cmp.Or(s.Impact, s.Notes)),
			Time:     firstTime(s.LastUpdated, s.Timestamp, d.Timestamp),
			Products: s.products(),
		})
	}
	return report, nil
}

func (s *openVEXStatement) products() []Product {
	shared := openVEXComponents(s.Subcomponents)

	var products []Product
	for _, value := range s.Products {
		fields := value.fields()
		product := Product{Component: fields.component(value.text), Subcomponents: shared}
		if len(fields.Subcomponents) > 0 {
			product.Subcomponents = openVEXComponents(fields.Subcomponents)
		}
		products = append(products, product)
	}

	// A statement without products is still limited to its subcomponents.
	if len(products) == 0 {
		for _, subcomponent := range shared {
			products = append(products, Product{Component: subcomponent})
		}
	}
	return products
}

func openVEXComponents(values []openVEXValue[openVEXComponent]) []Component {
	var components []Component
	for _, value := range values {
		components = append(components, value.fields().component(value.text))
	}
	return components
}

// component picks the identifier that is most useful for matching. The text is the component in version 0.0.1.
func (c openVEXComponent) component(text string) Component {
	id := cmp.Or(text, c.Identifiers.PURL, c.ID, c.Identifiers.CPE23, c.Identifiers.CPE22)

	isPackage := strings.HasPrefix(id, "pkg:") && !strings.HasPrefix(id, "pkg:oci/")
	if c.Hashes.SHA256 != "" && !isPackage {
		id = "sha256:" + strings.TrimPrefix(c.Hashes.SHA256, "sha256:")
	}
	return Component{ID: identifier(id)}
}
