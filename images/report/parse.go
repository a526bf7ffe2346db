package report

import (
	"encoding/json"
	"fmt"
	"strings"
)

const (
	// maxElements is how many elements all arrays of a document may have together. The size alone doesn't bound memory:
	// an element of two bytes becomes a struct of a hundred.
	maxElements = 400_000
	// maxWrappers is the number of wrappers in the longest chain: bundle, statement, and cosign's predicate for scans.
	maxWrappers = 3
)

// document has the fields of all formats and wrappers, so that one pass both recognizes and decodes a document.
type document struct {
	cycloneDX
	spdx
	sarif

	Payload  []byte `json:"payload"` // of a DSSE envelope
	Envelope struct {
		Payload []byte `json:"payload"`
	} `json:"dsseEnvelope"` // of a Sigstore bundle
	PredicateType string          `json:"predicateType"` // of an in-toto statement
	Predicate     json.RawMessage `json:"predicate"`
	Scanner       struct {
		Result json.RawMessage `json:"result"`
	} `json:"scanner"` // of the predicate that `cosign attest --type vuln` takes
}

// Parse reads CycloneDX, SPDX or SARIF in JSON. They may be inside an in-toto statement, a DSSE envelope or a Sigstore
// bundle, and so may SLSA provenance. Parse checks no signature. The errors are ErrFormat and ErrInvalid.
func Parse(data []byte) (*Report, error) {
	if len(data) > MaxSize {
		return nil, errTooLarge
	}
	r, err := parse(data, maxWrappers)
	if err == nil {
		err = r.finish()
	}
	if err != nil {
		return nil, err
	}
	return r, nil
}

func parse(data []byte, wrappers int) (*Report, error) {
	var d document
	if err := decode(data, &d); err != nil {
		return nil, err
	}
	switch {
	case d.BOMFormat == "CycloneDX":
		return d.cycloneDX.report()
	case d.SPDXVersion != "":
		return d.spdx.report(), nil
	case len(d.Runs) > 0:
		return d.sarif.report()
	case strings.HasPrefix(d.PredicateType, "https://slsa.dev/provenance/"):
		return parseProvenance(d.Predicate)
	}
	for _, inner := range [][]byte{d.Payload, d.Envelope.Payload, d.Predicate, d.Scanner.Result} {
		if len(inner) > 0 && wrappers > 0 {
			return parse(inner, wrappers-1)
		}
	}
	return nil, ErrFormat
}

// decode is json.Unmarshal with bounded memory.
func decode(data []byte, into any) error {
	if countElements(data) > maxElements {
		return errTooMany
	}
	if err := json.Unmarshal(data, into); err != nil {
		return fmt.Errorf("%w: %s", ErrInvalid, shortLine(err.Error()))
	}
	return nil
}

// countElements returns the number of elements in all arrays of a JSON text, and counts an empty array as one. It stops
// above maxElements. The result for malformed JSON means nothing.
func countElements(data []byte) (n int) {
	var open []byte // the brackets that enclose the position
	quoted := false
	for i := 0; i < len(data) && n <= maxElements && len(open) <= maxElements; i++ {
		switch c := data[i]; {
		case c == '"':
			quoted = !quoted
		case quoted && c == '\\':
			i++
		case quoted:
		case c == '{':
			open = append(open, c)
		case c == '[':
			open = append(open, c)
			n++
		case len(open) == 0:
		case c == '}' || c == ']':
			open = open[:len(open)-1]
		case c == ',' && open[len(open)-1] == '[':
			n++
		}
	}
	return n
}
