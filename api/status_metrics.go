package api

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"pier/api/client"
)

const (
	// statusReuse is how long scrapes share a status. Getting one asks all nodes, and the metrics may be public.
	statusReuse = 500 * time.Millisecond
	// statusWait is how long a scrape waits for a new status. After that it uses the previous one, so that a peer that
	// hangs doesn't make this node look down.
	statusWait = 750 * time.Millisecond
	// statusLifetime is how long a previous status may be used.
	statusLifetime = 2 * time.Minute
)

// statusCollector exports the cluster's health and fault tolerance, from the same status as `pier cluster status`.
type statusCollector struct {
	status   func(context.Context) (client.Status, error)
	requests chan chan struct{} // run closes each channel when last is up to date
	last     atomic.Pointer[timedStatus]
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
	if err != nil || len(status.Nodes) == 0 { // this node isn't a member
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

// Describe is part of prometheus.Collector. It describes nothing in advance.
func (*statusCollector) Describe(chan<- *prometheus.Desc) {}

// Collect is part of prometheus.Collector.
func (c *statusCollector) Collect(ch chan<- prometheus.Metric) {
	add := func(name, help string, value int, labels prometheus.Labels) {
		desc := prometheus.NewDesc(name, help, nil, labels)
		ch <- prometheus.MustNewConstMetric(desc, prometheus.GaugeValue, float64(value))
	}
	bit := map[bool]int{true: 1}

	// Without a status, the metrics promise nothing, but don't report a failure either.
	status, known := c.current()
	if !known {
		status = client.Status{TakesPushes: true, ReplicasUnknown: true}
	}

	add("pier_cluster_healthy", "1 if `pier cluster status` calls the cluster healthy.", bit[status.Healthy], nil)
	add("pier_cluster_replicas_unknown", "1 if some nodes have not confirmed their replicas yet.",
		bit[status.ReplicasUnknown], nil)
	add("pier_cluster_under_replicated", "1 if some layers have too few replicas, or have all of them in one zone.",
		bit[status.UnderReplicated], nil)
	if known {
		add("pier_cluster_replicas", "Nodes that should hold each layer now.", status.Replicas, nil)
		add("pier_cluster_write_quorum", "Replicas that a push waits for.", status.WriteQuorum, nil)
	}

	tolerated := map[string]int{"push": status.CanFail, "pull": status.PullsCanFail}
	if !status.TakesPushes {
		tolerated["push"] = -1
	}
	if status.LacksLayers {
		tolerated["pull"] = -1
	}

	for operation, nodes := range tolerated {
		add("pier_tolerated_node_failures", "Nodes that can fail before the operation stops; -1 if it has stopped.",
			nodes, prometheus.Labels{"operation": operation})
	}

	for _, zone := range status.Zones {
		for operation, works := range map[string]bool{"push": zone.PushesSurvive, "pull": zone.PullsSurvive} {
			add("pier_zone_failure_tolerated", "1 if the operation goes on when the zone fails.", bit[works],
				prometheus.Labels{"operation": operation, "zone": zone.Name})
		}
	}
}
