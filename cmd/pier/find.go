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
	o, in := &controlOptions{}, client.FindRequest{}
	cmd := &cobra.Command{
		Use: "find TEXT [PATTERN]", Short: "Find the images with a package or a vulnerability", Args: cobra.RangeArgs(1, 2),
		Long: "TEXT is the ID of a vulnerability, or a part of a package's name. Pier searches the newest scan report\n" +
			"and SBOM of each tagged image that you may pull. It doesn't scan images itself.",
		Example: "  pier find CVE-2026-1234\n  pier find openssl 'prod/**'",
		RunE: func(cmd *cobra.Command, args []string) error {
			if in.Text = args[0]; len(args) > 1 {
				in.Pattern = args[1]
			}
			if name, _, _ := strings.Cut(in.Text, "@"); name != "" && name != in.Text {
				return usageError("search for %s without a version; the result shows the versions", name)
			}
			found := client.Found{Matches: []client.Match{}}
			for page, err := range pages(cmd, o, client.Find, in, nextMatches) {
				if err != nil {
					return err
				}
				found.Add(page)
			}
			if in.Pattern != "" && !in.InUse && found.Searched.Images == 0 {
				return fmt.Errorf("no image matches %s; name a repository, or a pattern such as 'prod/**'", in.Pattern)
			}
			return o.print(cmd, found, func(w io.Writer) {
				printMatches(w, found.Matches)
				printSearched(w, found)
			})
		},
	}
	o.addFlags(cmd)
	cmd.Flags().BoolVar(&in.InUse, "in-use", false, "search only the images in use, also those without a tag")
	return cmd
}

func printMatches(w io.Writer, matches []client.Match) {
	if len(matches) == 0 {
		return
	}
	findings := slices.ContainsFunc(matches, func(m client.Match) bool { return m.ID != "" })
	row := func(cells ...string) {
		if !findings {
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

// printSearched says how many images the search could say nothing about.
func printSearched(w io.Writer, found client.Found) {
	images, n := map[string]bool{}, found.Searched
	for _, m := range found.Matches {
		images[m.Repository+"@"+m.Digest] = true
	}
	fmt.Fprintf(w, "found in %d of %s\n", len(images), counted(n.Images, "image"))
	for _, gap := range []struct {
		images int
		text   string
	}{
		{n.NoReport, "without a scan report or an SBOM"}, {n.NotScanned - n.NoReport, "with an SBOM, but not scanned"},
		{n.Unreadable, "with a report that can't be read"}, {n.Cut, "with further matches; search for a longer text"},
	} {
		if gap.images > 0 {
			fmt.Fprintln(w, counted(gap.images, "image"), gap.text)
		}
	}
}
