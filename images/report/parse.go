package report

import (
	"encoding/json"
	"fmt"
	"strings"
)

const (
	// maxElements limits the total number of array elements in a document. A size limit alone doesn't bound memory use,
	// because two bytes of JSON can decode into a struct of a hundred bytes.
	maxElements = 400_000

	// maxWrappers limits how deeply a document may be wrapped. The longest real chain is a Sigstore bundle, an in-toto
	// statement, and cosign's predicate for scans.
	maxWrappers = 3
)

// document combines the fields of all formats and wrappers, so that a single decoding both detects the format and reads
// the content.
type document struct {
	cycloneDX
	spdx
	sarif

	// Payload is set in a DSSE envelope.
	Payload []byte `json:"payload"`

	// Envelope is set in a Sigstore bundle.
	Envelope struct {
		Payload []byte `json:"payload"`
	} `json:"dsseEnvelope"`

	// PredicateType and Predicate are set in an in-toto statement.
	PredicateType string          `json:"predicateType"`
	Predicate     json.RawMessage `json:"predicate"`

	// Scanner is set in the predicate that `cosign attest --type vuln` takes.
	Scanner struct {
		Result json.RawMessage `json:"result"`
	} `json:"scanner"`
}

// Parse parses a JSON document in CycloneDX, SPDX or SARIF format, or SLSA provenance. It unwraps in-toto statements,
// DSSE envelopes and Sigstore bundles, without verifying their signatures. It returns ErrFormat for any other format,
// and ErrInvalid if the document is malformed or too large.
func Parse(data []byte) (*Report, error) {
	if len(data) > MaxSize {
		return nil, errTooLarge
	}

	report, err := parse(data, maxWrappers)
	if err != nil {
		return nil, err
	}

	if err := report.finish(); err != nil {
		return nil, err
	}
	return report, nil
}

// parse detects the format of a document and converts it, after removing up to the given number of wrappers.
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

// decode is like json.Unmarshal, but bounds memory use by rejecting documents with more than maxElements elements.
func decode(data []byte, into any) error {
	if countElements(data) > maxElements {
		return errTooMany
	}
	if err := json.Unmarshal(data, into); err != nil {
		return fmt.Errorf("%w: %s", ErrInvalid, shortLine(err.Error()))
	}
	return nil
}

// countElements returns the total number of array elements in a JSON text, counting an empty array as one element. It
// stops once the count exceeds maxElements. The result is meaningless for malformed JSON.
func countElements(data []byte) int {
	var open []byte // the stack of brackets and braces that enclose the current position
	count := 0
	inString := false

	for i := 0; i < len(data) && count <= maxElements && len(open) <= maxElements; i++ {
		switch c := data[i]; {
		case c == '"':
			inString = !inString
		case inString && c == '\\':
			i++ // Skip the escaped character, which may be a quote.
		case inString:
			// Brackets and commas have no meaning inside a string.
		case c == '{':
			open = append(open, c)
		case c == '[':
			open = append(open, c)
			count++
		case len(open) == 0:
			// Outside all arrays and objects, there is nothing to close or count.
		case c == '}' || c == ']':
			open = open[:len(open)-1]
		case c == ',' && open[len(open)-1] == '[':
			count++
		}
	}
	return count
}
