package main

import (
	"cmp"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/dustin/go-humanize"
	"github.com/spf13/cobra"

	"pier/api/client"
)

func newUpstreamList(o *controlOptions) *cobra.Command {
	return &cobra.Command{
		Use: "ls [NAME]", Short: "List the upstreams, or describe one", Args: cobra.MaximumNArgs(1),
		Long: "With NAME, it also shows the settings, the images that the last copy failed on, and the tags that\n" +
			"wait for the end of --delay.\n\n" +
			"  HERE    The prefix of the copies.\n" +
			"  IMAGES  The number of tags that are here.\n" +
			"  HITS    The share of manifests and layers that needed no download, since the nodes started.",
		Example: "  pier upstream ls\n  pier upstream ls docker.io",
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) == 0 {
				return runQuery(o, client.ListUpstreams, printUpstreams)(cmd, args)
			}
			_, err := callAndPrint(cmd, o, client.GetUpstream, client.NameRequest{Name: args[0]}, printUpstream)
			return err
		},
	}
}

func printUpstreams(w io.Writer, all []client.Upstream) {
	fmt.Fprintln(w, "NAME\tHERE\tIMAGES\tSIZE\tHITS\tSTATE")
	for _, u := range all {
		fmt.Fprintf(w, "%s\t%s\t%d\t%s\t%s\t%s\n", u.Name, u.Settings["as"], u.Tags, size(u.Bytes),
			cmp.Or(u.HitRate(), "-"), upstreamState(u))
	}
}

func upstreamState(u client.Upstream) string {
	var parts []string
	add := func(format string, args ...any) { parts = append(parts, fmt.Sprintf(format, args...)) }
	switch p := u.Copying; {
	case u.Offline():
		add("offline; takes pushes")
	case u.Failure != "":
		add("fails since %s (%s); what is here is served", localTime(u.FailsSince), u.Failure)
	case p != nil:
		add("copying: %d of %s to go, %s so far%s", p.Tags-p.Done, counted(p.Tags, "tag"), size(p.Bytes), timeLeft(*p))
	case u.Due:
		add("about to copy")
	case u.LastPass != nil && u.LastPass.Error != "":
		add("the last copy ended early")
	case u.LastPass != nil && u.LastPass.Failed > 0:
		add("last copy %s; %s failed", ago(u.LastPass.Ended), counted(u.LastPass.Failed, "tag"))
	case u.LastPass != nil:
		add("last copy %s", ago(u.LastPass.Ended))
	case u.Asked.IsZero():
		add("not asked yet")
	default:
		add("answers")
	}
	if l := u.RateLimit; l != nil && l.Limit > 0 {
		add("%d of %d pulls left", l.Remaining, l.Limit)
	} else if l != nil {
		add("%s left", counted(l.Remaining, "pull"))
	}
	if u.Waiting > 0 {
		add("%s", counted(u.Waiting, "waiting move"))
	}
	return strings.Join(parts, "; ")
}

// timeLeft returns a text such as ", about 9 minutes", or "".
func timeLeft(p client.Pass) string {
	now := time.Now()
	if left := p.Remaining(now); left >= time.Second {
		return ", about " + strings.TrimSpace(humanize.RelTime(now, now.Add(left), "", ""))
	}
	return ""
}

func printUpstream(w io.Writer, u client.Upstream) {
	fmt.Fprintf(w, "name\t%s\nstate\t%s\n", u.Name, upstreamState(u))
	fmt.Fprintf(w, "here\t%s in %s, %s\n", counted(u.Tags, "tag"), counted(u.Repositories, "repository"), size(u.Bytes))
	if !u.Offline() {
		fmt.Fprintf(w, "traffic\t%s (%s), %s, %s downloaded\n", counted(int(u.Hits), "hit"), size(u.HitBytes),
			counted(int(u.Misses), "miss"), size(u.FetchedBytes))
	}
	printUpstreamSettings(w, u.Settings)
	if p := u.LastPass; p != nil {
		fmt.Fprintf(w, "\nlast copy, %s: %s\n", localTime(p.Ended), syncSummary(*p))
		printSyncProblems(w, *p)
	}
	if len(u.Moves) > 0 {
		fmt.Fprintln(w, "\nWAITING\tNEW IMAGE\tSEEN\tMOVES AFTER")
	}
	for _, m := range u.Moves {
		fmt.Fprintf(w, "%s:%s\t%.19s\t%s\t%s\n", m.Repository, m.Tag, m.Digest, ago(m.Since), localTime(m.Until))
	}
	if more := u.Waiting - len(u.Moves); more > 0 {
		fmt.Fprintf(w, "and %d more\n", more)
	}
}

func printUpstreamSettings(w io.Writer, settings client.UpstreamSettings) {
	for _, name := range client.UpstreamSettingNames {
		value := settings[name]
		if name == "ca" && value != "" {
			value = counted(strings.Count(value, "BEGIN CERTIFICATE"), "certificate")
		}
		if value != "" {
			fmt.Fprintf(w, "%s\t%s\n", name, value)
		}
	}
}

func syncSummary(p client.Pass) string {
	return fmt.Sprintf("%s in %s, %d changed, %s downloaded", counted(p.Tags, "tag"),
		counted(p.Repositories, "repository"), p.Changed, size(p.Bytes))
}

// printSyncProblems prints what a pass has not copied, and why.
func printSyncProblems(w io.Writer, p client.Pass) {
	if p.Error != "" {
		fmt.Fprintln(w, "the copy ended early:", p.Error)
	}
	if p.Failed > 0 {
		fmt.Fprintf(w, "%s can't be copied:\n", counted(p.Failed, "tag"))
	}
	for _, f := range p.Failures {
		fmt.Fprintf(w, "  %s: %s\n", f.Image, f.Reason)
	}
	if more := p.Failed - len(p.Failures); more > 0 {
		fmt.Fprintf(w, "  and %d more\n", more)
	}
	if len(p.Collisions) > 0 {
		fmt.Fprintln(w, collisionsText(p.Collisions))
	}
}
