package report

import (
	"cmp"
	"slices"
	"strings"
)

// spdxLicenseList is the beginning of the IDs of the licenses that SPDX has listed. A document needn't define them.
const spdxLicenseList = "spdx.org/licenses/"

// spdx3 holds the fields that Pier reads from an SPDX 3 document in JSON-LD.
type spdx3 struct {
	Graph []*spdx3Element `json:"@graph"`
}

// spdx3Element combines the fields of packages, licenses, relationships, tools and the document itself.
type spdx3Element struct {
	// SPDX's context defines type and spdxId as aliases of the keywords of JSON-LD.
	Type        string `json:"type"`
	TypeKeyword string `json:"@type"`
	ID          string `json:"spdxId"`
	IDKeyword   string `json:"@id"`

	Name    string `json:"name"`
	Version string `json:"software_packageVersion"`
	Purpose string `json:"software_primaryPurpose"`
	License string `json:"simplelicensing_licenseExpression"`

	Relationship string `json:"relationshipType"`
	From         string `json:"from"`

	// These lists may also hold whole elements instead of IDs. Such a document fails to decode, which is better than
	// overlooking the packages in them.
	To       []string `json:"to"`
	Elements []string `json:"element"`
	Roots    []string `json:"rootElement"`
}

func (e *spdx3Element) id() string { return cmp.Or(e.ID, e.IDKeyword) }

func (d spdx3) report() (*Report, error) {
	report := &Report{Format: "SPDX", Kind: KindSBOM}
	d.Graph = slices.DeleteFunc(d.Graph, func(e *spdx3Element) bool { return e == nil })
	concluded := d.licenses("hasConcludedLicense")
	declared := d.licenses("hasDeclaredLicense")

	for _, e := range d.Graph {
		switch cmp.Or(e.Type, e.TypeKeyword) {
		case "SpdxDocument":
			report.Name = shortLine(e.Name)

		case "Tool":
			if report.Tool == "" {
				report.setTool(e.Name, "")
			}

		case "software_Package", "ai_AIPackage", "dataset_DatasetPackage":
			if e.Purpose == "container" || e.Purpose == "file" {
				continue // This entry describes the scanned image or directory itself.
			}

			if name := shortLine(e.Name); name != "" {
				license := cmp.Or(concluded[e.id()], declared[e.id()])
				report.Packages = append(report.Packages, Package{Name: name, Version: shortLine(e.Version), License: license})
			}
		}
	}
	return report, nil
}

// licenses maps the IDs of packages to the license that a relationship of the given type assigns to them.
func (d spdx3) licenses(relationship string) map[string]string {
	expressions := make(map[string]string)
	for _, e := range d.Graph {
		if e.License != "" && e.License != "NOASSERTION" {
			expressions[e.id()] = shortLine(e.License)
		}
	}

	licenses := make(map[string]string)
	for _, e := range d.Graph {
		if e.Relationship != relationship || len(e.To) == 0 {
			continue
		}

		_, listed, _ := strings.Cut(e.To[0], spdxLicenseList)
		if license := cmp.Or(expressions[e.To[0]], shortLine(listed)); license != "" && license != "NOASSERTION" {
			licenses[e.From] = license
		}
	}
	return licenses
}
