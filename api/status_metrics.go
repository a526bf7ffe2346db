package api

import (
	"context"
	"net"
	"sync/atomic"
	"time"

	"pier/api/client"
)

const (
	// statusReuse is how long scrapes share one cluster status. Fetching the status queries every node, so public metrics
	// could otherwise be used to flood the cluster.
	statusReuse = 500 * time.Millisecond
	// statusWait is how long a scrape waits for a new status. After that, the scrape uses the previous status, so that
	// a peer that hangs doesn't make this node look down.
	statusWait = 750 * time.Millisecond
	// statusLifetime is how long a previous status may be used.
	statusLifetime = 2 * time.Minute
)

// statusCollector exports the cluster's health and fault tolerance, from the same status as `pier cluster status`.
type statusCollector struct {
	status   func(context.Context) (client.Status, error)
	requests chan chan struct{} // run closes each channel when last is up to date
	last     atomic.Pointer[timedStatus]

	virtualIP net.IP // see Config.VirtualIP
}

type timedStatus struct {
	client.Status
	at time.Time
}

// run gets the status whenever a scrape asks for it, until ctx ends.
func (c *statusCollector) run(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case done := <-c.requests:
			c.refresh(ctx)
			close(done)
		}
	}
}

func (c *statusCollector) refresh(ctx context.Context) {
	if last := c.last.Load(); last != nil && time.Since(last.at) < statusReuse {
		return
	}

	status, err := c.status(ctx)
	if err != nil || len(status.Nodes) == 0 {
		// This node isn't a member of a cluster, so there is no status to export.
		c.last.Store(nil)
		return
	}

	c.last.Store(&timedStatus{Status: status, at: time.Now()})
}

// current returns a recent status, or false if there is none.
func (c *statusCollector) current() (client.Status, bool) {
	done := make(chan struct{})
	timeout := time.After(statusWait)

	select {
	case <-timeout:
	case c.requests <- done:
		select {
		case <-timeout:
		case <-done:
		}
	}

	last := c.last.Load()
	if last == nil || time.Since(last.at) > statusLifetime {
		return client.Status{}, false
	}

	return last.Status, true
}

func (c *statusCollector) collect(out metricWriter) {
	// Without a status, report the cluster as not healthy and as tolerating no failure, but don't report an outage.
	status, known := c.current()
	if !known {
		status = client.Status{TakesPushes: true, ReplicasUnknown: true}
	}

	out.boolean("pier_cluster_healthy", status.Healthy, "1 if `pier cluster status` calls the cluster healthy.")
	out.boolean("pier_cluster_replicas_unknown", status.ReplicasUnknown,
		"1 if some nodes have not confirmed their replicas yet.")
	out.boolean("pier_cluster_under_replicated", status.UnderReplicated,
		"1 if some layers have too few replicas, or have all of them in one zone.")

	if known {
		out.gauge("pier_cluster_replicas", float64(status.Replicas), "Nodes that should hold each layer now.")
		out.gauge("pier_cluster_write_quorum", float64(status.WriteQuorum), "Replicas that a push waits for.")
		c.collectVirtualIP(out, status)
	}

	tolerated := map[string]int{"push": status.CanFail, "pull": status.PullsCanFail, "stale-pull": status.LayersCanFail}
	if !status.TakesPushes {
		tolerated["push"] = -1
	}
	if status.LacksLayers || status.RefusesPulls {
		tolerated["pull"] = -1
	}
	if status.LacksLayers {
		tolerated["stale-pull"] = -1
	}

	for operation, nodes := range tolerated {
		out.with("operation", operation).gauge("pier_tolerated_node_failures", float64(nodes),
			"Nodes that can fail before the operation stops; -1 if it has stopped. A stale-pull needs only its layers.")
	}

	for _, zone := range status.Zones {
		survives := map[string]bool{"push": zone.PushesSurvive, "pull": zone.PullsSurvive}
		for operation, works := range survives {
			series := out.with("zone", zone.Name).with("operation", operation)
			series.boolean("pier_zone_failure_tolerated", works, "1 if the operation keeps working when the zone fails.")
		}
	}
}

// collectVirtualIP exports how many nodes hold this node's virtual IP address, if it has one.
func (c *statusCollector) collectVirtualIP(out metricWriter, status client.Status) {
	if c.virtualIP == nil {
		return
	}

	address := c.virtualIP.String()
	count := 1
	if holders, isMisplaced := status.MisplacedVirtualIPs[address]; isMisplaced {
		count = len(holders)
	}

	out.with("address", address).gauge("pier_virtual_ip_holders", float64(count),
		"Responding nodes that hold this node's virtual IP address; 1 is correct.")
}
