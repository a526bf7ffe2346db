package report

import "strings"

// spdx holds the fields that Pier reads from an SPDX 2 document.
type spdx struct {
	SPDXVersion  string `json:"spdxVersion"`
	DocumentName string `json:"name"`
	CreationInfo struct {
		Creators []string `json:"creators"`
	} `json:"creationInfo"`
	Packages []struct {
		Name      string `json:"name"`
		Version   string `json:"versionInfo"`
		Concluded string `json:"licenseConcluded"`
		Declared  string `json:"licenseDeclared"`
		Purpose   string `json:"primaryPackagePurpose"`
	} `json:"packages"`
}

func (d spdx) report() *Report {
	report := &Report{Format: "SPDX", Kind: KindSBOM, Name: shortLine(d.DocumentName)}

	for _, creator := range d.CreationInfo.Creators {
		if tool, ok := strings.CutPrefix(creator, "Tool:"); ok && report.Tool == "" {
			report.setTool(tool, "")
		}
	}

	for _, entry := range d.Packages {
		if entry.Purpose == "CONTAINER" || entry.Purpose == "FILE" {
			continue // This entry describes the scanned image or directory itself.
		}

		pkg := Package{Name: shortLine(entry.Name), Version: shortLine(entry.Version)}

		// The concluded license takes precedence over the declared license.
		for _, license := range []string{entry.Declared, entry.Concluded} {
			if license != "" && license != "NOASSERTION" {
				pkg.License = shortLine(license)
			}
		}
		report.Packages = append(report.Packages, pkg)
	}
	return report
}
