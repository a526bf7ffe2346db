package report

import (
	"errors"
	"slices"
	"strings"
	"testing"
)

const spdx3Context = `"https://spdx.org/rdf/3.0.1/spdx-context.jsonld"`

// spdx3Sample follows the format of SPDX 3.0.1. It isn't real output.
const spdx3Sample = `{"@context":` + spdx3Context + `,"@graph":[
{"type":"CreationInfo","@id":"_:made","specVersion":"3.0.1","createdUsing":["urn:tool"]},
{"type":"Tool","spdxId":"urn:tool","name":"lister-2.0"},
{"type":"SpdxDocument","spdxId":"urn:document","name":"team/app","rootElement":["urn:image"]},
{"type":"software_Package","spdxId":"urn:image","name":"team/app","software_primaryPurpose":"container"},
{"type":"Relationship","relationshipType":"hasConcludedLicense","from":"urn:a","to":["urn:either"]},
{"type":"Relationship","relationshipType":"hasDeclaredLicense","from":"urn:a","to":["https://spdx.org/licenses/MIT"]},
{"type":"Relationship","relationshipType":"hasConcludedLicense","from":"urn:b","to":["urn:unknown"]},
{"type":"Relationship","relationshipType":"hasDeclaredLicense","from":"urn:b","to":["https://spdx.org/licenses/Zlib"]},
{"type":"software_Package","spdxId":"urn:a","name":"flask","software_packageVersion":"2.3.2"},
{"@type":"software_Package","@id":"urn:b","name":"zlib","software_packageVersion":"1.3"},
{"type":"ai_AIPackage","spdxId":"urn:c","name":"번역"},
{"type":"software_File","spdxId":"urn:file","name":"/etc/hosts"}, null,
{"type":"simplelicensing_LicenseExpression","spdxId":"urn:either","simplelicensing_licenseExpression":"MIT OR ISC"},
{"type":"simplelicensing_LicenseExpression","spdxId":"urn:unknown","simplelicensing_licenseExpression":"NOASSERTION"}
]}`

func TestSPDX3ListsPackagesWithTheirLicenses(t *testing.T) {
	want := []Package{{"flask", "2.3.2", "MIT OR ISC"}, {"zlib", "1.3", "Zlib"}, {Name: "번역"}}
	extended := strings.Replace(spdx3Sample, spdx3Context, `[`+spdx3Context+`,{"own":"urn:own"}]`, 1)

	for _, document := range []string{spdx3Sample, extended, statement("https://spdx.dev/Document/v3", spdx3Sample)} {
		got := parseSample(t, document)
		if got.Kind != KindSBOM || got.Name != "team/app" || got.ToolName != "lister" || !slices.Equal(got.Packages, want) {
			t.Errorf("Parse(%.80q) = %+v, want lister's SBOM of team/app with %v", document, got, want)
		}
	}
}

func TestSPDX3WithNestedPackagesIsNotReadInPart(t *testing.T) {
	nested := strings.Replace(spdx3Sample, `["urn:image"]`, `[{"type":"software_Package","name":"log4j"}]`, 1)
	if got, err := Parse([]byte(nested)); !errors.Is(err, ErrInvalid) {
		t.Errorf("a document with a nested package = %+v, %v, want ErrInvalid", got, err)
	}
}

func FuzzSPDX3(f *testing.F) { fuzz(f, Parse, spdx3Sample, "\ufeff"+spdx3Sample) }
