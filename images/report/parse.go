package report

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"strings"
	"unicode/utf8"

	"pier/internal/jsonlimit"
	"pier/internal/textfile"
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
// the content. No two formats may declare the same JSON field.
type document struct {
	cycloneDX
	spdx
	spdx3
	sarif
	grypeJSON
	trivyJSON
	openVEX

	// Context is set in OpenVEX and in SPDX 3, where it may be a list.
	Context json.RawMessage `json:"@context"`

	// Payload is set in a DSSE envelope.
	Payload []byte `json:"payload"`

	// Envelope is set in a Sigstore bundle.
	Envelope struct {
		Payload []byte `json:"payload"`
	} `json:"dsseEnvelope"`

	// Subject, PredicateType and Predicate are set in an in-toto statement.
	Subject       json.RawMessage `json:"subject"`
	PredicateType string          `json:"predicateType"`
	Predicate     json.RawMessage `json:"predicate"`

	// Scanner is set in the predicate that `cosign attest --type vuln` takes.
	Scanner struct {
		Result json.RawMessage `json:"result"`
	} `json:"scanner"`
}

// Parse parses a JSON document: CycloneDX, SPDX 2 or 3, SARIF, OpenVEX, SLSA provenance, or the native output of Grype
// or Trivy. It may have a byte order mark, or be in UTF-16. Parse unwraps in-toto statements, DSSE envelopes and
// Sigstore bundles, without verifying their signatures. It returns ErrFormat for any other format, and ErrInvalid if
// the document is malformed or too large.
func Parse(data []byte) (*Report, error) {
	if len(data) > MaxSize {
		return nil, errTooLarge
	}

	text, err := readText(bytes.NewReader(data), int64(len(data)))
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrInvalid, err)
	}
	return parseWithin(text, maxElements)
}

// readText reads a document of the given size in bytes, and converts it to UTF-8 on the way, so that it is in memory
// only once.
func readText(r io.Reader, size int64) ([]byte, error) {
	text := bytes.NewBuffer(make([]byte, 0, size+bytes.MinRead))
	_, err := text.ReadFrom(textfile.NewReader(io.LimitReader(r, size)))
	return text.Bytes(), err
}

// parseWithin is like Parse for the result of readText. It returns errElements if the document has more than the given
// number of array elements.
func parseWithin(data []byte, elements int) (*Report, error) {
	if len(data) > MaxSize {
		return nil, errTooLarge
	}

	report, err := parse(data, maxWrappers, elements)
	if err != nil {
		return nil, err
	}

	if err := report.finish(); err != nil {
		return nil, err
	}
	return report, nil
}

// parse detects the format of a document and converts it, after removing up to the given number of wrappers.
func parse(data []byte, wrappers, elements int) (*Report, error) {
	var d document
	err := decode(data, &d, elements)

	convert := d.converter(wrappers, elements)
	if convert == nil && (err == nil || errors.Is(err, errFieldType)) {
		return nil, ErrFormat // An unknown format may use a field such as "results" for something else.
	}
	if err != nil {
		return nil, err
	}

	report, err := convert()
	if err != nil {
		return nil, err
	}

	report.addClaim("", subjectsOf(d.Subject)...)
	return report, nil
}

// converter returns the function that converts the document to a Report, or nil if the format is unknown.
func (d *document) converter(wrappers, elements int) func() (*Report, error) {
	switch {
	case d.BOMFormat == "CycloneDX":
		return d.cycloneDX.report
	case d.SPDXVersion != "":
		return func() (*Report, error) { return d.spdx.report(), nil }
	case len(d.Graph) > 0 && bytes.Contains(d.Context, []byte("spdx")):
		return d.spdx3.report
	case len(d.Runs) > 0:
		return d.sarif.report
	case d.isGrype():
		return d.grypeJSON.report
	case d.isTrivy():
		return d.trivyJSON.report
	case bytes.HasPrefix(unquote(d.Context), []byte(openVEXContext)):
		return d.openVEX.report
	case strings.HasPrefix(d.PredicateType, "https://slsa.dev/provenance/"):
		return func() (*Report, error) { return parseProvenance(d.Predicate, elements) }
	}

	for _, inner := range [][]byte{d.Payload, d.Envelope.Payload, d.Predicate, d.Scanner.Result} {
		if len(inner) > 0 && wrappers > 0 {
			return func() (*Report, error) { return parse(unquote(inner), wrappers-1, elements) }
		}
	}
	return nil
}

// unquote returns the content of a JSON string, and any other value unchanged. `cosign attest --type spdx` stores its
// predicate as a string, even if that is JSON, and with the byte order mark that the file may have had.
func unquote(value []byte) []byte {
	var text string
	if len(value) == 0 || value[0] != '"' || json.Unmarshal(value, &text) != nil {
		return value
	}
	return []byte(textfile.Trim(text))
}

// decode is like json.Unmarshal, but bounds memory use by rejecting documents with too many elements or very long keys.
func decode(data []byte, into any, elements int) error {
	shape := jsonlimit.Measure(data)
	if shape.Elements > elements {
		return errElements
	}
	if shape.Path > jsonlimit.MaxPath {
		return errLongKeys
	}

	// encoding/json would replace each invalid byte with three, in a buffer that it enlarges again and again.
	if !utf8.Valid(data) {
		data = bytes.ToValidUTF8(data, []byte("?"))
	}

	err := json.Unmarshal(data, into)
	if mismatch, ok := errors.AsType[*json.UnmarshalTypeError](err); ok && mismatch.Field != "" {
		return fmt.Errorf("%w: %s", errFieldType, shortLine(mismatch.Field))
	}
	if err != nil {
		return fmt.Errorf("%w: %s", ErrInvalid, shortLine(err.Error()))
	}
	return nil
}
