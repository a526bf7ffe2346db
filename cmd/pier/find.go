package main

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"pier/api/client"
)

func newFind() *cobra.Command {
	o := &controlOptions{}
	var request client.FindRequest

	cmd := &cobra.Command{
		Use:   "find TEXT [PATTERN]",
		Short: "Find the images that contain a package or a vulnerability",
		Long: "TEXT is a vulnerability ID, or part of a package name. Pier searches the latest scan report and SBOM\n" +
			"of each tagged image that you have permission to pull. Pier doesn't scan images itself.",
		Example: "  pier find CVE-2026-1234\n  pier find openssl 'prod/**'",
		Args:    cobra.RangeArgs(1, 2),
		RunE: func(cmd *cobra.Command, args []string) error {
			request.Text = args[0]
			request.Pattern = optionalArg(args[1:])
			return o.findImages(cmd, request)
		},
	}
	o.addFlags(cmd)
	cmd.Flags().BoolVar(&request.InUse, "in-use", false, "search only the images that are in use, including untagged ones")

	return cmd
}

func (o *controlOptions) findImages(cmd *cobra.Command, request client.FindRequest) error {
	// A leading @ doesn't introduce a version. It belongs to the name of a scoped package, such as @babel/core.
	if name, _, hasVersion := strings.Cut(request.Text, "@"); hasVersion && name != "" {
		return usageError("search for %s without a version; the result shows the versions", name)
	}

	search := func(text string) (client.Found, error) {
		narrowed := request
		narrowed.Pattern = text
		narrowed.Complete = o.format == "json"

		found, err := o.findInAllPages(cmd, narrowed)
		if narrowed.Complete && isUnknownField(err) {
			narrowed.Complete = false // The node runs version 0.1.0.
			return o.findInAllPages(cmd, narrowed)
		}

		return found, err
	}

	found, err := browse(request.Pattern, search, func(found client.Found) bool { return found.Searched.Images == 0 })
	if err != nil {
		return err
	}

	if request.Pattern != "" && !request.InUse && found.Searched.Images == 0 {
		return fmt.Errorf("no image matches %s; name a repository, or a pattern such as 'prod/**'", request.Pattern)
	}

	if o.format == "json" && found.Searched.Cut > 0 {
		o.warn("some matches in " + counted(found.Searched.Cut, "image") + " are not listed; search for a longer text")
	}

	return o.print(cmd, found, func(w io.Writer) {
		printMatches(w, found.Matches)
		printSearched(w, found)
	})
}

func printMatches(w io.Writer, matches []client.Match) {
	if len(matches) == 0 {
		return
	}

	hasVulnerabilities := slices.ContainsFunc(matches, func(m client.Match) bool { return m.ID != "" })
	row := func(cells ...string) {
		// The SEVERITY and FIXED IN columns apply only to vulnerabilities.
		if !hasVulnerabilities {
			cells = slices.Delete(cells, 3, 5)
		}
		fmt.Fprintln(w, strings.Join(cells, "\t"))
	}

	row("IMAGE", "PACKAGE", "VERSION", "SEVERITY", "FIXED IN", "REPORTED", "BY")
	for _, m := range matches {
		name := m.Repository + ":" + strings.Join(m.Tags, ",")
		if len(m.Tags) == 0 {
			name = image{repo: m.Repository, digest: m.Digest}.String()
		}
		if m.Platform != "" {
			name += " (" + m.Platform + ")"
		}

		row(name, m.Package, cmp.Or(m.Version, "-"), cmp.Or(m.Severity, "-"), cmp.Or(m.Fixed, "-"), ago(m.Pushed),
			userName(m.By))
	}
}

// printSearched prints how many images matched, and how many couldn't be searched completely and why.
func printSearched(w io.Writer, found client.Found) {
	images := map[string]bool{}
	for _, m := range found.Matches {
		images[m.Repository+"@"+m.Digest] = true
	}

	searched := found.Searched
	fmt.Fprintf(w, "found in %d of %s\n", len(images), counted(searched.Images, "image"))

	printGap := func(count int, reason string) {
		if count > 0 {
			fmt.Fprintln(w, counted(count, "image"), reason)
		}
	}
	printGap(searched.NoReport, "without a scan report or an SBOM")
	printGap(searched.NotScanned-searched.NoReport, "with an SBOM, but not scanned")
	printGap(searched.Unreadable, "with a report that can't be read")
	printGap(searched.Cut, "with further matches; search for a longer text")
}

// findInAllPages runs a search to its end, and shows that it is working if that takes long.
func (o *controlOptions) findInAllPages(cmd *cobra.Command, request client.FindRequest) (client.Found, error) {
	stopProgress := newProgress(cmd).showElapsed("searching the images")
	defer stopProgress()

	found := client.Found{Matches: []client.Match{}}
	for page, err := range pages(cmd, o, client.Find, request, nextMatches) {
		if err != nil {
			return client.Found{}, err
		}
		found.Add(page)
	}

	return found, nil
}
