package upstream

import (
	"cmp"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/dustin/go-humanize"
	"github.com/spf13/cobra"

	"pier/api/client"
	"pier/cmd/pier/cli"
)

func newList(s *cli.Session) *cobra.Command {
	return &cobra.Command{
		Use:   "ls [NAME]",
		Short: "List the upstreams, or show the details of one",
		Long: "With NAME, the command also shows the upstream's settings, the images that failed in the last sync\n" +
			"run, and the tag updates that --delay is holding back.\n\n" +
			"  HERE    The prefix of the mirrored repositories in this registry.\n" +
			"  IMAGES  The number of tags that are stored in this registry.\n" +
			"  HITS    The cache hit rate for manifests and layers since the nodes started.",
		Example: "  pier upstream ls\n  pier upstream ls docker.io",
		Args:    cobra.MaximumNArgs(1),
		RunE:    s.Bind(listUpstreams),
	}
}

func listUpstreams(s *cli.Session, args []string) error {
	if len(args) == 0 {
		_, err := s.CallAndPrint(client.ListUpstreams, client.None{}, printUpstreams)
		return err
	}

	if s.Quiet() {
		return cli.UsageError("use either -q or NAME")
	}

	_, err := s.CallAndPrint(client.GetUpstream, client.NameRequest{Name: args[0]}, printUpstream)
	return err
}

func printUpstreams(w io.Writer, all []client.Upstream) {
	cli.Header(w, "NAME\tHERE\tIMAGES\tSIZE\tHITS\tSTATE", "IMAGES", "SIZE", "HITS", "HERE")
	for _, u := range all {
		cli.Row(w, u.Name, u.Settings["as"], u.Tags, cli.FormatSize(u.Bytes),
			cmp.Or(u.HitRate(), "-"), cli.State(upstreamState(u)))
	}
}

// upstreamState summarizes an upstream's activity, its remaining rate limit, and its pending tag updates.
func upstreamState(u client.Upstream) string {
	parts := []string{upstreamActivity(u)}

	if u.MoreFailing {
		parts = append(parts, "fails for more than "+cli.Counted(len(u.Failing), "repository"))
	} else if len(u.Failing) > 0 {
		parts = append(parts, "fails for "+cli.Counted(len(u.Failing), "repository"))
	}

	if rate := u.RateLimit; rate != nil {
		if rate.Limit > 0 {
			parts = append(parts, fmt.Sprintf("%d of %d pulls left", rate.Remaining, rate.Limit))
		} else {
			parts = append(parts, cli.Counted(rate.Remaining, "pull")+" left")
		}
	}

	if u.Waiting > 0 {
		parts = append(parts, cli.Counted(u.Waiting, "waiting move"))
	}

	return strings.Join(parts, "; ")
}

func upstreamActivity(u client.Upstream) string {
	current := u.Copying
	last := u.LastPass

	switch {
	case u.Offline():
		return "offline; takes pushes"
	case u.Failure != "":
		return fmt.Sprintf("fails since %s (%s); cached images are still served", cli.FormatTime(u.FailsSince), u.Failure)
	case current != nil:
		return fmt.Sprintf("syncing: %d of %s to go, %s so far%s",
			current.Tags-current.Done, cli.Counted(current.Tags, "tag"), cli.FormatSize(current.Bytes), timeLeft(*current))
	case u.Due:
		return "about to sync"
	case last != nil && last.Error != "":
		return "the last sync ended early"
	case last != nil && last.Failed > 0:
		return fmt.Sprintf("last sync %s; %s failed", cli.Ago(last.Ended), cli.Counted(last.Failed, "tag"))
	case last != nil && len(last.Collisions) > 0:
		return fmt.Sprintf("last sync %s; skipped repositories that were pushed here", cli.Ago(last.Ended))
	case last != nil:
		return "last sync " + cli.Ago(last.Ended)
	case u.Asked.IsZero():
		return "not asked yet"
	}

	return "answers"
}

// timeLeft estimates the remaining time of a sync run, as a suffix such as ", about 9 minutes". It returns "" if there
// is no estimate, or if less than a second remains.
func timeLeft(run client.Pass) string {
	now := time.Now()
	left := run.Remaining(now)
	if left < time.Second {
		return ""
	}

	return ", about " + strings.TrimSpace(humanize.RelTime(now, now.Add(left), "", ""))
}

func printUpstream(w io.Writer, u client.Upstream) {
	fmt.Fprintf(w, "name\t%s\nstate\t%s\n", u.Name, upstreamState(u))
	fmt.Fprintf(w, "here\t%s in %s, %s\n",
		cli.Counted(u.Tags, "tag"), cli.Counted(u.Repositories, "repository"), cli.FormatSize(u.Bytes))
	if !u.Offline() {
		fmt.Fprintf(w, "traffic\t%s (%s), %s, %s downloaded\n", cli.Counted(int(u.Hits), "hit"), cli.FormatSize(u.HitBytes),
			cli.Counted(int(u.Misses), "miss"), cli.FormatSize(u.FetchedBytes))
	}
	printUpstreamSettings(w, u.Settings)

	if p := u.LastPass; p != nil {
		fmt.Fprintf(w, "\nlast sync, %s: %s\n", cli.FormatTime(p.Ended), syncSummary(*p))
		printSyncProblems(w, *p)
	}

	if len(u.Failing) > 0 {
		fmt.Fprintln(w)
		cli.Header(w, "FAILING\tBACKOFF UNTIL\tREASON")
	}
	for _, f := range u.Failing {
		cli.Row(w, f.Repository, cli.FormatTime(f.Until), f.Reason)
	}

	if len(u.Moves) > 0 {
		fmt.Fprintln(w)
		cli.Header(w, "WAITING\tNEW IMAGE\tSEEN\tMOVES AFTER", "SEEN", "NEW IMAGE")
	}
	for _, m := range u.Moves {
		cli.Row(w, m.Repository+":"+m.Tag, cli.ShortDigest(m.Digest), cli.Ago(m.Since), cli.FormatTime(m.Until))
	}
	if more := u.Waiting - len(u.Moves); more > 0 {
		fmt.Fprintf(w, "and %d more\n", more)
	}

	if len(u.Blocked) > 0 {
		fmt.Fprintln(w)
		cli.Header(w, "BLOCKED\tPURGED\tBY")
	}
	for _, b := range u.Blocked {
		cli.Row(w, cli.Image{Repo: b.Repository, Digest: b.Digest}, cli.Ago(b.Purged), b.By)
	}
	if u.MoreBlocked > 0 {
		fmt.Fprintf(w, "and %d more\n", u.MoreBlocked)
	}
}

func printUpstreamSettings(w io.Writer, settings client.UpstreamSettings) {
	for _, name := range client.UpstreamSettingNames {
		value := settings[name]
		if name == "ca" && value != "" {
			value = cli.Counted(strings.Count(value, "BEGIN CERTIFICATE"), "certificate")
		}
		if value != "" {
			fmt.Fprintf(w, "%s\t%s\n", name, value)
		}
	}
}

func syncSummary(p client.Pass) string {
	return fmt.Sprintf("%s in %s, %d changed, %s downloaded", cli.Counted(p.Tags, "tag"),
		cli.Counted(p.Repositories, "repository"), p.Changed, cli.FormatSize(p.Bytes))
}

// printSyncProblems prints what a sync run couldn't copy, and why.
func printSyncProblems(w io.Writer, p client.Pass) {
	if p.Error != "" {
		fmt.Fprintln(w, "the copy ended early:", p.Error)
	}

	if p.Failed > 0 {
		fmt.Fprintf(w, "%s can't be copied:\n", cli.Counted(p.Failed, "tag"))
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

	for _, note := range p.Notes {
		fmt.Fprintf(w, "note: %s: %s\n", note.Image, note.Text)
	}
	if p.MoreNotes > 0 {
		fmt.Fprintf(w, "and %s\n", cli.Counted(p.MoreNotes, "more note"))
	}
}
