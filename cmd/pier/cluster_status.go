package main

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/dustin/go-humanize/english"
	"github.com/spf13/cobra"

	"pier/api/client"
	"pier/internal/model"
)

func newStatus(o *controlOptions) *cobra.Command {
	return &cobra.Command{
		Use: "status", Short: "Show the nodes and whether the cluster is healthy", Args: cobra.NoArgs,
		Long:    "Exit code: 0 healthy, 3 degraded, 4 no quorum, 1 no answer.",
		Example: "  pier cluster status\n  pier cluster status -o json --data-dir /data",
		RunE: func(cmd *cobra.Command, _ []string) error {
			s, err := callAndPrint(cmd, o, client.GetStatus, client.None{}, printStatus)
			return exitUnless(s.Healthy, exitDegraded, exitUnless(s.Quorum, exitNoQuorum, err))
		},
	}
}

func printStatus(w io.Writer, s client.Status) {
	if len(s.Nodes) == 0 {
		fmt.Fprintln(w, "no cluster yet: `pier doctor` says what this node waits for")
		return
	}
	health := "healthy"
	switch {
	case !s.Quorum && s.LacksLayers:
		health = "NO QUORUM: tags may be old, and pushes fail"
	case !s.Quorum:
		health = "NO QUORUM: pulls work but tags may be old, and pushes fail"
	case !s.Healthy:
		health = "degraded"
	}
	fmt.Fprintf(w, "%s: %s, term %d\n", strings.TrimSpace("cluster "+s.ClusterID), health, s.Term)
	for _, problem := range s.Problems {
		fmt.Fprintln(w, "  - "+problem)
	}
	for _, n := range s.Nodes {
		if n.DiskFault != "" {
			fmt.Fprintf(w, "%s takes no pushes: %s\n", n.Name, n.DiskFault)
		}
		if n.NotVoting != "" {
			fmt.Fprintf(w, "%s does not vote: %s\n", cmp.Or(n.Name, n.ID), n.NotVoting)
		}
	}
	printTolerance(w, s)
	for _, n := range s.Nodes {
		if n.Draining && n.State == "alive" {
			fmt.Fprintf(w, "these numbers count %s as running, although it is reserved for a stop\n", n.Name)
		}
	}
	printReplicas(w, s)
	printZones(w, s)
	printNodes(w, s)
}

func printTolerance(w io.Writer, s client.Status) {
	switch {
	case s.RefusesPushes && !slices.ContainsFunc(s.Nodes, func(n client.NodeStatus) bool { return n.Capacity > 0 }):
		fmt.Fprintln(w, "pushes are refused: all nodes are caches; restart some without --capacity 0")
	case s.RefusesPushes:
		fmt.Fprintf(w, "pushes are refused: add %s with a capacity, or lower --replicas\n", counted(s.MissingNodes, "node"))
	case s.TakesPushes && !s.LacksLayers && !s.ReplicasUnknown:
		fmt.Fprintf(w, "%d of %d nodes can fail before pushes stop, and %d before pulls stop\n",
			s.CanFail, len(s.Nodes), s.PullsCanFail)
		return
	case s.TakesPushes:
		fmt.Fprintf(w, "%d of %d nodes can fail before pushes stop\n", s.CanFail, len(s.Nodes))
	case s.Quorum:
		fmt.Fprintln(w, "pushes fail until more nodes run and can write to their disks")
	case !slices.ContainsFunc(s.Nodes, func(n client.NodeStatus) bool { return n.State != "alive" }):
		fmt.Fprintln(w, "all nodes seem to run, but there is no leader; wait a few seconds, then run `pier doctor`")
	default:
		fmt.Fprintln(w, model.MajorityRemedy)
	}

	switch {
	case s.LacksLayers:
		fmt.Fprintln(w, "some pulls may fail: some layers may have no replica on the nodes that answer")
	case s.ReplicasUnknown:
		fmt.Fprintln(w, "it is not known yet how many nodes can fail before pulls stop")
	default:
		fmt.Fprintf(w, "%d of %d nodes can fail before pulls stop\n", s.PullsCanFail, len(s.Nodes))
	}
}

func printReplicas(w io.Writer, s client.Status) {
	if s.TakesPushes {
		fmt.Fprintf(w, "room for %s more, with %s of each layer\n", size(s.Room), english.Plural(s.Replicas, "copy", ""))
	}
	if s.MissingNodes > 0 && !s.RefusesPushes {
		fmt.Fprintf(w, "layers have fewer copies than --replicas asks for: add %s\n", counted(s.MissingNodes, "node"))
	}
	if s.HasOneCopy() {
		fmt.Fprintln(w, "a push waits for only one copy, so an acknowledged push may not survive the loss of a node or zone")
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
			fmt.Fprintf(w, "other nodes keep %s for %s, which has no room\n", counted(int(n.Displaced), "blob"), n.Name)
		}
	}
}

func describeCopying(c client.Copying) string {
	return fmt.Sprintf("copying layers: %d%% in place, %d to fetch (%s), %d to hand over",
		c.Percent, c.Missing, size(c.MissingBytes), c.Surplus)
}

func printZones(w io.Writer, s client.Status) {
	if len(s.Zones) == 0 {
		return
	}

	verbs := map[bool]string{true: "work", false: "STOP"}
	fmt.Fprintln(w, "\nZONE\tNODES\tCAPACITY\tIF IT FAILS")
	for _, z := range s.Zones {
		pulls := verbs[z.PullsSurvive]
		if s.ReplicasUnknown && !z.PullsSurvive {
			pulls = "UNKNOWN"
		}

		fmt.Fprintf(w, "%s\t%d\t%s\tpushes %s, pulls %s\n",
			z.Name, z.Nodes, capacity(z.Capacity), verbs[z.PushesSurvive], pulls)
	}
}

func capacity(bytes int64) string {
	if bytes == 0 {
		return "cache"
	}
	return size(bytes)
}

// printNodes leaves out the columns that a cluster of equal nodes doesn't need.
func printNodes(w io.Writer, s client.Status) {
	row := func(zone, before, placement, after string) {
		if len(s.Zones) > 0 {
			before = zone + "\t" + before
		}
		if s.UsesCapacities() {
			before += "\t" + placement
		}
		fmt.Fprintf(w, "%s\t%s\n", before, after)
	}
	fmt.Fprintln(w)
	row("ZONE", "NAME\tROLE\tSTATE\tAPPLIED\tBLOBS\tMISSING\tSIZE", "CACHED\tCAPACITY", "FREE\tAPI\tCLUSTER\tVERSION\tID")
	for _, n := range s.Nodes {
		if n.Draining {
			n.State += ", draining"
		}
		if n.NeverVotes && n.Role == "nonvoter" {
			n.Role = "never votes"
		}
		free := size(n.DiskFree)
		if n.DiskFull {
			free = "FULL"
		} else if n.DiskFault != "" {
			free = "FAULT"
		}
		figures := fmt.Sprintf("%d\t%d\t%d\t%s", n.AppliedIndex, n.Blobs, n.BlobsMissing, size(n.Bytes))
		cached := size(n.CacheBytes)
		if strings.HasPrefix(n.State, "dead") || strings.HasPrefix(n.State, "suspect") { // it hasn't answered
			figures, cached, free = "-\t-\t-\t-", "-", "-"
		}
		row(cmp.Or(n.Zone, "-"), strings.Join([]string{n.Name, n.Role, n.State, figures}, "\t"),
			cached+"\t"+capacity(n.Capacity),
			strings.Join([]string{free, n.API, n.Cluster, n.Version, n.ID}, "\t"))
	}
}
