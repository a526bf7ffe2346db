package cluster

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/dustin/go-humanize"
	"github.com/spf13/cobra"

	"pier/api/client"
	"pier/cmd/pier/cli"
	"pier/internal/model"
)

// NewStatus returns `pier cluster status`, which `pier status` shares.
func NewStatus(s *cli.Session) *cobra.Command {
	return &cobra.Command{
		Use:   "status",
		Short: "Show the nodes and whether the cluster is healthy",
		Long: "The exit code is 0 if the cluster is healthy, 3 if it is degraded or if pushes or pulls fail, 4 if it\n" +
			"has no quorum, and 1 if the node doesn't respond. The status also shows the other problems that\n" +
			"`pier doctor` has found within the last minute, but those don't change the exit code.",
		Example: "  pier status\n  pier cluster status -o json --data-dir /data",
		Args:    cobra.NoArgs,
		RunE:    s.Bind(showStatus),
	}
}

func showStatus(s *cli.Session, _ []string) error {
	status, err := s.Call(client.GetStatus, client.None{})
	if err != nil {
		return err
	}

	if err := s.Print(status, func(w io.Writer) { printStatus(w, status) }); err != nil {
		return err
	}

	switch {
	case !status.Quorum:
		return &cli.ExitError{Code: cli.ExitNoQuorum}
	case !status.Healthy || status.Outage:
		return &cli.ExitError{Code: cli.ExitNo}
	}

	return nil
}

func printStatus(w io.Writer, s client.Status) {
	if len(s.Nodes) == 0 {
		fmt.Fprintln(w, "no cluster yet: `pier doctor` says what this node waits for")
		return
	}

	if reason := describeOwnHalt(s); reason != "" {
		fmt.Fprintln(w, s.Name, reason)
		printStaleServing(w, s)
		printNodes(w, s)
		return
	}

	fmt.Fprintf(w, "%s: %s\n", strings.TrimSpace("cluster "+s.ClusterID), describeHealth(s))
	for _, problem := range s.Problems {
		fmt.Fprintln(w, "  - "+problem)
	}
	printDoctorProblems(w, s)

	for _, n := range s.Nodes {
		if n.DiskFault != "" {
			fmt.Fprintf(w, "%s takes no pushes: %s\n", n.Name, n.DiskFault)
		}
		if n.NotVoting != "" {
			fmt.Fprintf(w, "%s does not vote: %s\n", cmp.Or(n.Name, n.ID), n.NotVoting)
		}
	}

	if s.Upgrade != nil {
		fmt.Fprintln(w, "the previous release can still open the data, but no older one;", s.Upgrade.NextStep())
	}

	printTolerance(w, s)
	printStaleServing(w, s)
	for _, n := range s.Nodes {
		if n.Draining && n.State == "alive" {
			fmt.Fprintf(w, "these numbers count %s as running, although it is reserved for a stop\n", n.Name)
		}
	}

	printReplicas(w, s)
	printAgreement(w, s)
	if !s.HasCriticalFinding { // The table would say that pushes and pulls work.
		printZones(w, s)
	}
	printNodes(w, s)
}

// printStaleServing names the nodes that serve pulls without a quorum, or the command that lets this node do so.
func printStaleServing(w io.Writer, s client.Status) {
	if s.RefusesPulls {
		fmt.Fprintln(w, model.StaleRemedy)
	}

	for _, n := range s.Nodes {
		if n.ServesStale {
			fmt.Fprintln(w, n.Name, "serves pulls even without a quorum, when its tags and permissions may be outdated")
		}
	}
}

// printDoctorProblems prints the problems that only the checks of `pier doctor` know of.
func printDoctorProblems(w io.Writer, s client.Status) {
	for _, finding := range client.MergeFindings(s.Findings) {
		fmt.Fprintf(w, "  - %s: %s\n", finding.Node, cli.CleanLine(finding.Message))
	}

	if len(s.Findings) > 0 || s.HasCriticalFinding {
		fmt.Fprintln(w, "`pier doctor` checks again, and says what to do")
	}
}

// describeOwnHalt says why the node that has collected the status can't judge its cluster, or returns "" if it can.
func describeOwnHalt(s client.Status) string {
	for _, n := range s.Nodes {
		if n.Name == s.Name && n.StateDamaged {
			return "has a DAMAGED STATE, and can't judge its cluster; " + model.DamagedStateRunbook
		}
		if n.Name == s.Name && n.StateHalted {
			return "has HALTED at a log entry, and can't judge its cluster; " + model.HaltedStateRunbook
		}
	}

	return ""
}

func describeHealth(s client.Status) string {
	switch {
	case !s.Quorum:
		return fmt.Sprintf("NO QUORUM, term %d: %s", s.Term, describeLostQuorum(s))
	case !s.TakesPushes && (s.LacksLayers || s.HasCriticalFinding):
		return fmt.Sprintf("degraded, term %d: pushes fail, and pulls may fail too", s.Term)
	case !s.TakesPushes:
		return fmt.Sprintf("degraded, term %d: pushes fail", s.Term)
	case s.LacksLayers:
		return fmt.Sprintf("degraded, term %d: some pulls may fail", s.Term)
	case s.HasCriticalFinding:
		return fmt.Sprintf("needs attention, term %d: pushes or pulls fail", s.Term)
	case !s.Healthy:
		return fmt.Sprintf("degraded, term %d", s.Term)
	case len(s.Findings) > 0 || len(s.Problems) > 0:
		return fmt.Sprintf("needs attention, term %d", s.Term)
	}

	return fmt.Sprintf("healthy, term %d", s.Term)
}

// describeLostQuorum says what a node without a quorum still does.
func describeLostQuorum(s client.Status) string {
	isStaleSelf := func(n client.NodeStatus) bool { return n.Name == s.Name && n.ServesStale }
	servesStale := slices.ContainsFunc(s.Nodes, isStaleSelf)
	pullsWork := !s.LacksLayers && !s.HasCriticalFinding

	switch {
	case s.RefusesPulls:
		return "pushes and pulls fail"
	case servesStale && pullsWork:
		return "pulls work but tags may be old, and pushes fail"
	case servesStale:
		return "tags may be old, and pushes fail"
	default:
		return "pushes fail"
	}
}

// printTolerance prints how many nodes can fail before pushes and pulls stop, or why they have stopped already.
func printTolerance(w io.Writer, s client.Status) {
	onlyCacheNodes := !slices.ContainsFunc(s.Nodes, func(n client.NodeStatus) bool { return n.Capacity > 0 })
	anyHalted := slices.ContainsFunc(s.Nodes, func(n client.NodeStatus) bool { return n.StateHalted || n.StateDamaged })
	isStalled := slices.ContainsFunc(s.Nodes, func(n client.NodeStatus) bool { return n.LogStalled })
	allAlive := !slices.ContainsFunc(s.Nodes, func(n client.NodeStatus) bool { return n.State != "alive" })

	switch {
	case s.RefusesPushes && onlyCacheNodes:
		fmt.Fprintln(w, "pushes are refused: all nodes are caches; restart some without --capacity 0")
	case s.RefusesPushes:
		fmt.Fprintf(w, "pushes are refused: add %s with a capacity, or lower --replicas\n",
			cli.Counted(s.MissingNodes, "node"))
	case s.TakesPushes && s.HasCriticalFinding:
		// A number would suggest that pushes work.
	case s.TakesPushes && !s.LacksLayers && !s.ReplicasUnknown:
		fmt.Fprintf(w, "%d of %d nodes can fail before pushes stop, and %d before pulls stop\n",
			s.CanFail, len(s.Nodes), s.PullsCanFail)
		printLayerTolerance(w, s)
		return
	case s.TakesPushes:
		fmt.Fprintf(w, "%d of %d nodes can fail before pushes stop\n", s.CanFail, len(s.Nodes))
	case s.Migration != "":
		fmt.Fprintln(w, "pushes fail until the data has been migrated")
	case isStalled:
		fmt.Fprintln(w, "pushes fail until the leader's changes reach a majority; run `pier doctor`")
	case s.Quorum:
		fmt.Fprintln(w, "pushes fail until more nodes run, reach each other and can write to their disks")
	case anyHalted:
		fmt.Fprintln(w, "pushes fail until the damaged or halted nodes are repaired")
	case allAlive:
		fmt.Fprintln(w, "all nodes seem to run, but there is no leader; wait a few seconds, then run `pier doctor`")
	default:
		fmt.Fprintln(w, model.MajorityRemedy)
	}

	printPullTolerance(w, s)
}

func printPullTolerance(w io.Writer, s client.Status) {
	switch {
	case s.LacksLayers:
		fmt.Fprintln(w, "some pulls may fail: some layers may have no replica on the nodes that answer")
	case s.ReplicasUnknown:
		fmt.Fprintln(w, "it is not known yet how many nodes can fail before pulls stop")
	case s.Quorum && !s.HasCriticalFinding:
		fmt.Fprintf(w, "%d of %d nodes can fail before pulls stop\n", s.PullsCanFail, len(s.Nodes))
		printLayerTolerance(w, s)
	}
}

// printLayerTolerance prints how many nodes can fail without losing a layer, if pulls would stop before that.
func printLayerTolerance(w io.Writer, s client.Status) {
	if s.LayersCanFail > s.PullsCanFail {
		fmt.Fprintf(w, "with `pier cluster serve-stale`, %d can fail before pulls stop\n", s.LayersCanFail)
	}
}

// printReplicas prints the free space, the replication settings, and the progress of any replication under way.
func printReplicas(w io.Writer, s client.Status) {
	if s.TakesPushes {
		fmt.Fprintf(w, "space for %s more, with %s of each layer\n",
			cli.FormatSize(s.Room), cli.Counted(s.Replicas, "replica"))
	}
	if s.MissingNodes > 0 && !s.RefusesPushes {
		fmt.Fprintf(w, "layers have fewer replicas than --replicas asks for: add %s\n", cli.Counted(s.MissingNodes, "node"))
	}
	if s.HasOneCopy() {
		fmt.Fprintln(w,
			"a push waits for only one replica, so an acknowledged push may not survive the loss of a node or zone")
	}
	if s.Settings != nil {
		printReplication(w, *s.Settings)
	}

	if s.Copying != nil {
		fmt.Fprintln(w, describeCopying(*s.Copying))
	}
	for _, line := range describeWaits(s) {
		fmt.Fprintln(w, line)
	}

	for _, n := range s.Nodes {
		if n.Displaced > 0 {
			fmt.Fprintf(w, "other nodes keep %s for %s, which has no space\n", cli.Counted(int(n.Displaced), "blob"), n.Name)
		}
	}
}

// printAgreement prints how many nodes have found that a majority has their state, and the oldest of those results.
func printAgreement(w io.Writer, s client.Status) {
	var times []time.Time
	for _, n := range s.Nodes {
		if !n.StateAgreed.IsZero() && !n.StateDamaged && !n.StateDisputed {
			times = append(times, n.StateAgreed)
		}
	}

	if len(times) > 1 {
		oldest := slices.MinFunc(times, time.Time.Compare)
		fmt.Fprintf(w, "the states of %d of %d nodes last agreed %s\n", len(times), len(s.Nodes), humanize.Time(oldest))
	}
}

func describeCopying(c client.Copying) string {
	return fmt.Sprintf("copying layers: %d%% in place, %d to fetch (%s), %d to hand over",
		c.Percent, c.Missing, cli.FormatSize(c.MissingBytes), c.Surplus)
}

func printZones(w io.Writer, s client.Status) {
	if len(s.Zones) == 0 {
		return
	}

	verbs := map[bool]string{true: "work", false: "STOP"}
	fmt.Fprintln(w)
	cli.Header(w, "ZONE\tNODES\tCAPACITY\tIF IT FAILS")
	for _, z := range s.Zones {
		pulls := verbs[z.PullsSurvive]
		if s.ReplicasUnknown && !z.LayersSurvive {
			pulls = "UNKNOWN"
		}

		cli.Row(w, z.Name, z.Nodes, capacity(z.Capacity), cli.State("pushes "+verbs[z.PushesSurvive]+", pulls "+pulls))
	}
}

// capacity formats the capacity of a node or a zone. A node without capacity is a cache node.
func capacity(bytes int64) string {
	if bytes == 0 {
		return "cache"
	}
	return cli.FormatSize(bytes)
}

// printNodes prints the table of nodes. It includes the columns for zones and capacities only if the cluster uses them.
func printNodes(w io.Writer, s client.Status) {
	fmt.Fprintln(w)
	cli.Header(w,
		"ZONE?\tNAME\tROLE\tSTATE\tAPPLIED\tBLOBS\tMISSING\tSIZE\tCACHED?\tCAPACITY?\tFREE\tAPI\tCLUSTER\tVERSION\tID",
		"MISSING", "SIZE", "CAPACITY", "API", "VERSION", "BLOBS", "CACHED", "APPLIED", "CLUSTER", "ID")

	for _, n := range s.Nodes {
		printNode(w, n, s.UsesCapacities())
	}
}

func printNode(w io.Writer, n client.NodeStatus, usesCapacities bool) {
	if n.Draining {
		n.State += ", draining"
	}
	if n.NeverVotes && n.Role == "nonvoter" {
		n.Role = "never votes"
	}

	free := cli.FormatSize(n.DiskFree)
	switch {
	case n.DiskFull:
		free = "FULL"
	case n.DiskFault != "":
		free = "FAULT"
	}

	var cached, limit string
	if usesCapacities {
		cached = cli.FormatSize(n.CacheBytes)
		limit = capacity(n.Capacity)
	}

	stats := []any{n.AppliedIndex, n.Blobs, n.BlobsMissing, cli.FormatSize(n.Bytes), cached, limit, cli.State(free)}
	isUnreachable := strings.HasPrefix(n.State, "dead") || strings.HasPrefix(n.State, "suspect")
	if isUnreachable || n.Blobs == client.NotComputed {
		stats = []any{"-", "-", "-", "-", "-", limit, "-"}
	}

	cells := append([]any{cmp.Or(n.Zone, "-"), n.Name, n.Role, cli.State(n.State)}, stats...)
	cells = append(cells, n.API, n.Cluster, n.Version, n.ID)
	cli.NamedRow(w, cmp.Or(n.Name, n.ID), cells...)
}
