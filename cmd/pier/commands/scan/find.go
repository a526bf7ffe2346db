package scan

import (
	"cmp"
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"

	"pier/api/client"
	"pier/cmd/pier/cli"
)

// newFind returns the `pier scan find` command.
func newFind() *cobra.Command {
	s := &cli.Session{}
	var request client.FindRequest

	cmd := &cobra.Command{
		Use:   "find [TEXT] [PATTERN]",
		Short: "Find the images that contain a package or a vulnerability",
		Long: "TEXT is a vulnerability ID or one of its aliases, or part of a package name. Pier searches the scan\n" +
			"reports and SBOMs of each live image that you have permission to pull: one that has a tag, is in use,\n" +
			"or was pulled within the last 30 days. `pier scan run` creates such reports.\n" +
			"If TEXT also has a version, Pier lists all versions of the package, so that you can compare them.\n\n" +
			"With --severity or --fixable, TEXT is optional and dismissed findings are left out. A single argument is\n" +
			"then a PATTERN if it contains * or ends with /. To name one repository, pass '' as TEXT.",
		Example: "  pier scan find CVE-2026-1234\n  pier scan find openssl 'prod/**'\n" +
			"  pier scan find --severity critical --fixable --in-use",
		Args: cobra.MaximumNArgs(2),
		RunE: func(_ *cobra.Command, args []string) error {
			request.Text, request.Pattern = findArguments(args, filtersFindings(request))
			if request.Text == "" && !filtersFindings(request) {
				return cli.UsageError("name a package or a vulnerability, or pass --severity or --fixable")
			}

			return findImages(s, request)
		},
	}
	s.AddFlags(cmd)
	cmd.Flags().BoolVar(&request.InUse, "in-use", false, "search only the images that are in use")
	cmd.Flags().StringVar(&request.Severity, "severity", "",
		"list the vulnerabilities of at least this severity: critical, high, medium, low or unknown")
	cmd.Flags().BoolVar(&request.Fixable, "fixable", false, "list the vulnerabilities that have a fixed version")

	return cmd
}

// findArguments tells the search text from the repository pattern, either of which may be missing.
func findArguments(args []string, hasFilter bool) (text, pattern string) {
	if len(args) == 2 {
		return args[0], args[1]
	}

	only := cli.OptionalArg(args)
	if hasFilter && (strings.Contains(only, "*") || strings.HasSuffix(only, "/")) {
		return "", only
	}
	return only, ""
}

func filtersFindings(request client.FindRequest) bool {
	return request.Severity != "" || request.Fixable
}

func findImages(s *cli.Session, request client.FindRequest) error {
	search := func(text string) (client.Found, error) {
		narrowed := request
		narrowed.Pattern = text
		narrowed.Complete = s.Format == "json"

		return findInAllPages(s, narrowed)
	}

	found, err := cli.Browse(request.Pattern, search, hasNoImages)
	if err != nil {
		return err
	}

	// The pattern may be a version that the shell has split from its package, which must not pass for an all-clear.
	if request.Pattern != "" && hasNoImages(found) && !matchesUnusedImages(s, request) {
		return cli.NoSuchImage("no image matches %s; name a repository, or a pattern such as 'prod/**'", request.Pattern)
	}

	// A repository's name in the place of TEXT finds nothing, which must not pass for an all-clear.
	mayBeRepository := filtersFindings(request) && request.Text != "" && request.Pattern == ""
	if mayBeRepository && len(found.Matches) == 0 {
		s.Warn(fmt.Sprintf("searched for the package or vulnerability %q; if it is a repository, put '' before it",
			request.Text))
	}

	if s.Format == "json" && found.Searched.Cut > 0 {
		s.Warn("some matches in " + cli.Counted(found.Searched.Cut, "image") + " are not listed; search for a longer text")
	}

	return s.Print(found, func(w io.Writer) {
		printMatches(w, found.Matches)
		printDismissals(w, found.Matches)
		printSearched(w, found)
	})
}

func hasNoImages(found client.Found) bool { return found.Searched.Images+found.Searched.Idle == 0 }

// matchesUnusedImages reports whether a search has been empty only because it was limited to the images in use.
func matchesUnusedImages(s *cli.Session, request client.FindRequest) bool {
	if !request.InUse {
		return false
	}

	request.InUse = false
	found, err := s.Call(client.Find, request)
	return err == nil && (!hasNoImages(found) || found.Next != "")
}

func printMatches(w io.Writer, matches []client.Match) {
	if len(matches) == 0 {
		return
	}

	cli.Header(w, "IMAGE\tPACKAGE\tVERSION\tVULNERABILITY?\tSEVERITY?\tFIXED IN?\tREPORTED\tBY",
		"PACKAGE", "VERSION", "FIXED IN", "REPORTED", "BY")
	for _, m := range matches {
		severity := cmp.Or(m.Severity, "-")
		if m.Dismissal != nil {
			severity += " (dismissed)"
		}

		cli.Row(w, matchedImage(m), m.Package, cmp.Or(m.Version, "-"), cmp.Or(m.ID, "-"), cli.State(severity),
			cmp.Or(m.Fixed, "-"), cli.Ago(cmp.Or(m.Created, m.Pushed)), cli.UserName(m.By))
	}
}

// matchedImage returns the name of the image and the platform in which a match was found.
func matchedImage(m client.Match) string {
	name := m.Repository + ":" + strings.Join(m.Tags, ",")
	if len(m.Tags) == 0 {
		name = cli.Image{Repo: m.Repository, Digest: m.Digest}.String()
	}
	if m.Platform != "" {
		name += " (" + m.Platform + ")"
	}
	return name
}

func printDismissals(w io.Writer, matches []client.Match) {
	for _, m := range matches {
		if m.Dismissal != nil {
			fmt.Fprintln(w, cli.CleanLine(matchedImage(m)+": "+cli.DescribeDismissal(m.ID, m.Package, *m.Dismissal)))
		}
	}
}

// printSearched prints how many images matched, and how many couldn't be searched completely and why.
func printSearched(w io.Writer, found client.Found) {
	images := map[string]bool{}
	for _, m := range found.Matches {
		if m.Dismissal == nil {
			images[m.Repository+"@"+m.Digest] = true
		}
	}

	if len(found.Names) > 0 {
		fmt.Fprintln(w, "searched for all versions of", cli.CleanLine(strings.Join(found.Names, ", ")))
	}
	if len(found.Aliases) > 0 {
		fmt.Fprintln(w, "also searched for", strings.Join(found.Aliases, ", "))
	}
	if found.AliasesPending {
		fmt.Fprintln(w, "other IDs of a vulnerability may be missing; search again in a moment")
	}

	if count := len(found.Vulnerabilities); count == 1 {
		fmt.Fprintln(w, "1 vulnerability")
	} else if count > 1 {
		fmt.Fprintln(w, count, "distinct vulnerabilities")
	}

	searched := found.Searched
	fmt.Fprintf(w, "found in %d of %s\n", len(images), cli.Counted(searched.Images, "image"))

	printGap := func(count int, reason string) {
		if count > 0 {
			fmt.Fprintln(w, cli.Counted(count, "image"), reason)
		}
	}
	printGap(searched.Unknown, "may be affected without showing up:")
	printGap(searched.NoReport, "without a scan report or an SBOM")
	printGap(searched.NotScanned-searched.NoReport, "with a report or an SBOM, but not fully scanned")
	printGap(searched.NoPackageList, "with no list of packages; attach an SBOM to each platform")
	printGap(searched.Unreadable, "with a report that can't be read")
	printGap(searched.ScanFailed, "whose latest scan failed")
	printGap(searched.Weak, "whose scan is out of date, or couldn't assess it")
	printGap(searched.Withheld, "without a tag, which only accounts with the push permission can search")
	printGap(searched.Cut, "with further matches; narrow the search, or use -o json")

	if searched.Idle > 0 {
		fmt.Fprintln(w, "not searched:", cli.Counted(searched.Idle, "untagged image"), "without a use or a pull in 30 days")
	}
	if searched.UnreadableReports > 0 {
		fmt.Fprintln(w, cli.Counted(searched.UnreadableReports, "report"), "couldn't be read")
	}
	if searched.OmittedReports > 0 {
		fmt.Fprintln(w, "at least", cli.Counted(searched.OmittedReports, "report"), "left out, because an image has too many")
	}
}

// findInAllPages runs a search to its end, and shows that it is working if that takes long.
func findInAllPages(s *cli.Session, request client.FindRequest) (client.Found, error) {
	stopProgress := cli.NewProgress(s.Cmd).ShowElapsed("searching the images")
	defer stopProgress()

	found := client.Found{Matches: []client.Match{}}
	for page, err := range s.Pages(client.Find, request, cli.NextMatches) {
		if err != nil {
			return client.Found{}, err
		}
		found.Add(page)
	}

	return found, nil
}
