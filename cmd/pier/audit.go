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

func newAudit() *cobra.Command {
	o := &controlOptions{}
	r := client.AuditRequest{}
	follow := false
	since := ""
	cmd := &cobra.Command{
		Use: "audit", Short: "Show changes and refused requests on all nodes", Args: cobra.NoArgs,
		Long: "The oldest lines come first. With -o json every line is a JSON object.\n\n" +
			"A user with a question mark, such as alice?, is the name in a failed login. Unknown names are not\n" +
			"recorded, because they may be mistyped passwords. With a --limit above 100, long lists of tags are cut.",
		Example: "  pier audit --since 1h --user alice\n  pier audit --follow -o json",
		RunE: func(cmd *cobra.Command, _ []string) error {
			if since != "" {
				age, err := units.ParsePositiveDuration(since)
				if err != nil {
					return usageError("--since %w", err)
				}
				r.Since = time.Now().Add(-age)
			}
			if r.Limit < 1 {
				return usageError("--limit: want at least 1")
			}
			return o.printAudit(cmd, r, follow)
		},
	}
	cmd.Flags().StringVar(&since, "since", "", "maximum age, such as 1h or 7d")
	cmd.Flags().StringVar(&r.Principal, "user", "", "only this user or robot")
	cmd.Flags().StringVar(&r.Repository, "repository", "", "only this repository")
	cmd.Flags().StringVar(&r.Only, "only", "", "only changes, refusals or pulls")
	cmd.Flags().IntVar(&r.Limit, "limit", 100, "maximum number of lines; the newest are shown")
	cmd.Flags().BoolVarP(&follow, "follow", "f", false, "wait for new lines")
	o.addFlags(cmd) // last, so that --user and --repository get completion
	return cmd
}

const (
	followPause = time.Second
	followLimit = 1000 // lines per node and request
)

func (o *controlOptions) printAudit(cmd *cobra.Command, r client.AuditRequest, follow bool) error {
	c := o.client()
	unreachable := ""
	for {
		page, err := client.ReadAudit.Do(cmd.Context(), c, r)
		if err != nil {
			return err
		}
		if now := strings.Join(page.Unreachable, ", "); now != unreachable {
			if unreachable = now; now != "" {
				fmt.Fprintf(cmd.ErrOrStderr(), "warning: no answer from %s; their lines are missing\n", now)
			}
		}
		for _, l := range page.Lines {
			if err := o.printAuditLine(cmd, l); err != nil {
				return err
			}
		}
		if !follow {
			return nil
		}
		more := r.After != "" && len(page.Lines) >= followLimit
		r.After, r.Since, r.Limit = page.Next, time.Time{}, followLimit
		if !more && wait.Sleep(cmd.Context(), followPause) != nil {
			return nil
		}
	}
}

func (o *controlOptions) printAuditLine(cmd *cobra.Command, l client.AuditLine) error {
	if o.format == "json" {
		return json.NewEncoder(cmd.OutOrStdout()).Encode(l)
	}
	user, object := l.Principal, l.Repository
	switch {
	case user == "" && l.Claimed != "":
		user = l.Claimed + "?"
	case user == "":
		user = l.Kind
	}
	switch {
	case l.Reference != "":
		object += ":" + l.Reference
	case l.Digest != "":
		object += "@" + l.Digest
	case l.Target != "":
		object = l.Target
	}
	_, err := fmt.Fprintf(cmd.OutOrStdout(), "%s  %-8s %-12s %-15s %3d  %-16s %s\n",
		l.Time.Local().Format("2006-01-02 15:04:05"), l.Node, user, l.Address, l.Status, l.Action, object)
	return err
}
