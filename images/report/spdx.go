package report

import "strings"

// spdx is a document of SPDX 2.
type spdx struct {
	SPDXVersion  string `json:"spdxVersion"`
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
	r := &Report{Format: "SPDX"}
	for _, creator := range d.CreationInfo.Creators {
		if tool, ok := strings.CutPrefix(creator, "Tool:"); ok && r.Tool == "" {
			r.Tool = shortLine(tool)
		}
	}
	for _, p := range d.Packages {
		if p.Purpose == "CONTAINER" || p.Purpose == "FILE" { // the image or the directory itself
			continue
		}
		out := Package{Name: shortLine(p.Name), Version: shortLine(p.Version)}
		for _, license := range []string{p.Declared, p.Concluded} {
			if license != "" && license != "NOASSERTION" {
				out.License = shortLine(license)
			}
		}
		r.Packages = append(r.Packages, out)
	}
	return r
}
