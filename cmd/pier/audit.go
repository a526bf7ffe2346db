package main

import (
	"encoding/json"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"pier/api/client"
	"pier/internal/units"
	"pier/internal/wait"
)

// auditOptions holds the flags of `pier audit`.
type auditOptions struct {
	controlOptions
	request client.AuditRequest
	since   string
	follow  bool
}

func newAudit() *cobra.Command {
	o := &auditOptions{}

	cmd := &cobra.Command{
		Use:   "audit",
		Short: "Show the audit log of changes and denied requests on all nodes",
		Long: "The oldest lines come first. With -o json, each line is a JSON object.\n\n" +
			"A question mark after a user, as in alice?, marks the name that was given in a failed login. Unknown\n" +
			"names are not recorded, because they may be passwords typed into the wrong field.\n\n" +
			"If --limit is above 100, long lists of tags are truncated.",
		Example: "  pier audit --since 1h --user alice\n  pier audit --follow -o json",
		Args:    cobra.NoArgs,
		RunE:    o.run,
	}

	flags := cmd.Flags()
	flags.StringVar(&o.since, "since", "", "show only lines newer than this, such as 1h or 7d")
	flags.StringVar(&o.request.Principal, "user", "", "show only the requests of this user or robot")
	flags.StringVar(&o.request.Repository, "repository", "", "show only the requests for this repository")
	flags.StringVar(&o.request.Only, "only", "", "show only one kind of request: changes, refusals or pulls")
	flags.IntVar(&o.request.Limit, "limit", 100, "maximum number of lines; the newest are shown")
	flags.BoolVarP(&o.follow, "follow", "f", false, "keep running and print new lines as they arrive")

	// addFlags comes last, because it sets up shell completion only for the flags that already exist.
	o.addFlags(cmd)

	return cmd
}

func (o *auditOptions) run(cmd *cobra.Command, _ []string) error {
	if o.since != "" {
		age, err := units.ParsePositiveDuration(o.since)
		if err != nil {
			return usageError("--since %w", err)
		}
		o.request.Since = time.Now().Add(-age)
	}

	if o.request.Limit < 1 {
		return usageError("--limit: want at least 1")
	}

	return o.printAudit(cmd, o.request, o.follow)
}

const (
	// followPause is how long `pier audit --follow` waits before it polls for new lines.
	followPause = time.Second
	// followLimit is the maximum number of lines that one poll fetches from each node.
	followLimit = 1000
)

// printAudit prints the matching lines of the audit log. With follow, it polls for new lines until it is interrupted.
func (o *controlOptions) printAudit(cmd *cobra.Command, request client.AuditRequest, follow bool) error {
	api := o.client()
	lastUnreachable := ""

	for {
		page, err := client.ReadAudit.Do(cmd.Context(), api, request)
		if err != nil {
			return err
		}

		unreachable := strings.Join(page.Unreachable, ", ")
		if unreachable != "" && unreachable != lastUnreachable {
			fmt.Fprintf(cmd.ErrOrStderr(), "warning: no answer from %s; their audit logs are not included\n", unreachable)
		}
		lastUnreachable = unreachable

		for _, line := range page.Lines {
			if err := o.printAuditLine(cmd, line); err != nil {
				return err
			}
		}

		if !follow {
			return nil
		}

		hasBacklog := request.After != "" && len(page.Lines) >= followLimit
		request.After = page.Next
		request.Since = time.Time{}
		request.Limit = followLimit
		if hasBacklog {
			continue
		}

		if wait.Sleep(cmd.Context(), followPause) != nil {
			return nil // An interrupt is the normal way to end --follow.
		}
	}
}

func (o *controlOptions) printAuditLine(cmd *cobra.Command, line client.AuditLine) error {
	if o.format == "json" {
		return json.NewEncoder(cmd.OutOrStdout()).Encode(line)
	}

	user := line.Principal
	switch {
	case user == "" && line.Claimed != "":
		user = line.Claimed + "?"
	case user == "":
		user = line.Kind
	}

	object := line.Repository
	switch {
	case line.Reference != "":
		object += ":" + line.Reference
	case line.Digest != "":
		object += "@" + line.Digest
	case line.Target != "":
		object = line.Target
	}

	_, err := fmt.Fprintf(cmd.OutOrStdout(), "%s  %-8s %-12s %-15s %3d  %-16s %s\n",
		line.Time.Local().Format(time.DateTime), line.Node, user, line.Address, line.Status, line.Action, object)
	return err
}
