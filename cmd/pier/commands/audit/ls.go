package audit

import (
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"pier/api/client"
	"pier/api/ui/html"
	"pier/cmd/pier/cli"
	"pier/internal/units"
	"pier/internal/wait"
)

// auditOptions holds the flags of `pier audit ls`.
type auditOptions struct {
	cli.Session
	request client.AuditRequest
	since   string
	lines   cli.LimitFlag
	follow  bool
}

func newList() *cobra.Command {
	o := &auditOptions{}

	cmd := &cobra.Command{
		Use:   "ls",
		Short: "Show the audit log of changes and denied requests on all nodes",
		Long: "The oldest lines come first. With -o json, each line is a JSON object. -o wide adds the request\n" +
			"that each sentence describes. Only those two formats list successful uploads of layers.\n\n" +
			"A question mark after a user, as in alice?, marks the name that was given in a failed login. Unknown\n" +
			"names are not recorded, because they may be passwords typed into the wrong field.\n\n" +
			"The user operator is whoever ran a command on a node itself. Owners see only their namespaces.\n" +
			"Warnings say which entries were dropped, and which nodes' own lines are missing.\n\n" +
			"If --limit is above 100, long lists of tags are truncated.",
		Example: "  pier audit ls --since 1h --user alice\n  pier audit ls --follow -o json",
		Args:    cobra.NoArgs,
		RunE:    o.run,
	}

	flags := cmd.Flags()
	flags.StringVar(&o.since, "since", "", "show only lines newer than this, such as 1h, 7d or 2027-03-01")
	flags.StringVar(&o.request.Principal, "user", "", "show only the requests of this user or robot")
	flags.StringVar(&o.request.Repository, "repository", "", "show only the requests for this repository or pattern")
	flags.StringVar(&o.request.Namespace, "namespace", "", "show only what the owners of this namespace see")
	flags.StringVar(&o.request.Only, "only", "", "show only one kind of request: changes, refusals or pulls")
	o.lines.Add(cmd, defaultAuditLines, "lines, counted from the newest")
	flags.BoolVarP(&o.follow, "follow", "f", false, "keep running and print new lines as they arrive")

	// AddFlags comes last, because it sets up shell completion only for the flags that already exist.
	o.AddFlags(cmd)

	return cmd
}

func (o *auditOptions) run(*cobra.Command, []string) error {
	if o.since != "" {
		since, err := units.ParseSince(o.since, time.Now())
		if err != nil {
			return cli.UsageError("--since %s: %w", o.since, err)
		}
		o.request.Since = since
	}

	// Following starts with the newest lines in all formats, so that a restarted collector doesn't repeat the whole log.
	o.request.Limit = o.Limit(o.lines)
	if o.follow && !o.lines.IsSet {
		o.request.Limit = o.lines.Value
	}

	if o.request.Limit == cli.NoLimit {
		o.request.After = client.AuditStart
		o.request.Limit = followLimit
	}

	return printAudit(&o.Session, o.request, o.follow)
}

// printAudit prints the matching lines of the audit log. With follow, it polls for new lines until it is interrupted.
func printAudit(s *cli.Session, request client.AuditRequest, follow bool) error {
	api := s.Client()
	var lastWarnings []string

	for {
		page, err := readShownLines(s, api, request)
		if err != nil {
			return err
		}

		warnings := auditWarnings(request, page)
		for _, warning := range warnings {
			if !slices.Contains(lastWarnings, warning) {
				fmt.Fprintln(s.Cmd.ErrOrStderr(), "warning:", warning)
			}
		}
		lastWarnings = warnings

		if err := printAuditLines(s, page.Lines, follow); err != nil {
			return err
		}

		hasBacklog := request.After != "" && page.More
		if !follow && !hasBacklog {
			if page.More {
				s.WarnOfLimit("older lines", request.Limit)
			}
			return nil
		}

		request.After = page.Next
		request.Limit = followLimit
		if hasBacklog {
			continue
		}

		if wait.Sleep(s.Context(), followPause) != nil {
			return nil // An interrupt is the normal way to end --follow.
		}
	}
}

// readShownLines returns a page without the uploads that the output format hides. It replaces them with older lines, so
// that the limit counts only what is shown.
func readShownLines(s *cli.Session, api *client.Client, request client.AuditRequest) (client.AuditPage, error) {
	page, err := client.ReadAudit.Do(s.Context(), api, request)
	if err != nil || s.Format == "json" || s.Format == "wide" {
		return page, err
	}

	if request.After != "" {
		page.Lines = withoutUploads(page.Lines)
		return page, nil
	}

	limit := request.Limit
	request.Limit = max(limit, defaultAuditLines) // Small pages would need a request for every few uploads.

	shown := withoutUploads(page.Lines)
	oldest := page
	for len(shown) <= limit && oldest.More && len(oldest.Lines) > 0 {
		request.Before = oldest.Lines[0].Time
		oldest, err = client.ReadAudit.Do(s.Context(), api, request)
		if err != nil {
			return page, err
		}

		shown = append(withoutUploads(oldest.Lines), shown...)
		page.Unreachable = append(page.Unreachable, oldest.Unreachable...)
	}

	page.Lines = shown[max(len(shown)-limit, 0):]
	page.More = oldest.More || len(shown) > limit
	return page, nil
}

func withoutUploads(lines []client.AuditLine) []client.AuditLine {
	return slices.DeleteFunc(slices.Clone(lines), client.AuditLine.IsUpload)
}

// auditWarnings says what a page of the audit log lacks.
func auditWarnings(request client.AuditRequest, page client.AuditPage) []string {
	var warnings []string
	if len(page.Unreachable) > 0 {
		slices.Sort(page.Unreachable)
		nodes := strings.Join(slices.Compact(page.Unreachable), ", ")
		warnings = append(warnings, "no answer from "+nodes+"; their pulls, refusals and other local lines are missing")
	}

	// Without this warning, an empty answer would read as "nobody has pulled it". Followers get many empty pages.
	isEmptyAnswer := len(page.Lines) == 0 && (request.After == "" || request.After == client.AuditStart)
	if len(page.WithoutPulls) > 0 && (request.Only == "pulls" || isEmptyAnswer) {
		nodes := strings.Join(slices.Sorted(slices.Values(page.WithoutPulls)), ", ")
		warnings = append(warnings, "pulls aren't recorded on "+nodes+"; the setting audit-pulls turns that on")
	}

	if page.Stale {
		warnings = append(warnings, "this node is behind the cluster, so the newest changes may be missing")
	}

	for _, gap := range page.Gaps {
		warnings = append(warnings, gap.String())
	}
	return warnings
}

// printAuditLines prints a table in a terminal. Pipes and followers get complete lines without a header.
func printAuditLines(s *cli.Session, lines []client.AuditLine, follow bool) error {
	if s.FitsTerminal() && !follow {
		return s.Print(lines, func(w io.Writer) {
			cli.Header(w, "TIME\tNODE\tADDRESS\tSTATUS\tEVENT", "STATUS", "ADDRESS", "NODE")
			for _, line := range lines {
				cli.Row(w, cli.FormatTime(line.Time), line.Node, clientAddress(line),
					cli.State(fmt.Sprint(line.Status)), html.EventOf(line).Text())
			}
		})
	}

	for _, line := range lines {
		if err := printAuditLine(s, line); err != nil {
			return err
		}
	}
	return nil
}

func printAuditLine(s *cli.Session, line client.AuditLine) error {
	if s.Format == "json" {
		return json.NewEncoder(s.Cmd.OutOrStdout()).Encode(line)
	}

	user := line.Principal
	switch {
	case user == "" && line.Claimed != "":
		user = line.Claimed + "?"
	case user == "":
		user = line.Kind
	}

	text := fmt.Sprintf("%s  %-8s %-12s %-15s %3d  %s", cli.FormatTimeWithSeconds(line.Time),
		cmp.Or(line.Node, "-"), user, clientAddress(line), line.Status, html.EventOf(line).Text())
	if s.Format == "wide" {
		text += "  " + describeRequest(line)
	}

	_, err := fmt.Fprintln(s.Cmd.OutOrStdout(), cli.CleanLine(text))
	return err
}

func clientAddress(line client.AuditLine) string {
	// The client of a Unix socket has no address, which Linux reports as "@".
	if line.Kind == "operator" && (line.Address == "@" || line.Address == "") {
		return "local"
	}
	return cmp.Or(line.Address, "-")
}

// describeRequest returns the action and its object, as the audit log records them.
func describeRequest(line client.AuditLine) string {
	object := line.Repository
	switch {
	case line.Reference != "":
		object += ":" + line.Reference
	case line.Digest != "":
		object += "@" + line.Digest
	case line.Target != "":
		object = line.Target
	}

	return line.Action + " " + object
}
