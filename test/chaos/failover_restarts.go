package main

import (
	"errors"
	"fmt"
	"slices"
	"time"
)

// restartSpeed is the speed of each client's link during rolling restarts, in bytes per second.
const restartSpeed = 300_000

// runRestarts restarts each node in turn while all clients push and pull, behind each balancer and for transfers of two
// lengths. Every failure misses the goal.
func runRestarts(s *site, results *failoverReport) error {
	b := &failoverBench{site: s, report: results}
	b.programs = selectPrograms(s.options.programs)
	b.directions = []direction{pushing, pulling}

	for _, b.balancer = range []balancer{haproxy(), nginx()} {
		for _, length := range []int{20, 90} {
			title := fmt.Sprintf("restarts/%s: transfers of %d s", b.balancer.name, length)
			if !matchesFilter(title, s.options.faults) {
				continue
			}

			if len(b.jobs) == 0 {
				if err := b.addJobs(restartSpeed); err != nil {
					return err
				}
			}

			// Docker downloads three layers at once, so each request lasts about as long as the whole transfer.
			b.layerSizes = slices.Repeat([]int{length * restartSpeed / 3}, 3)

			fmt.Printf("\n%s\n", title)
			if err := b.withCluster(b.restartEachNode); err != nil {
				return fmt.Errorf("%s: %w", title, err)
			}
		}
	}

	return nil
}

// restartEachNode starts new transfers for each node, because a stopping node lets the earlier ones end.
func (b *failoverBench) restartEachNode(c *cluster) error {
	trial := &failoverTrial{failoverBench: b, workload: newWorkload(c)}

	for round, x := range c.nodes {
		transfers, err := trial.runRound(round, func(transfers []*transfer) error {
			if _, err := x.pier("cluster", "ok-to-stop", x.Name, "--wait"); err != nil {
				return err
			}

			trial.awaitShare(transfers, minShare)
			return restartAndReport(x)
		})
		if err != nil {
			return err
		}

		b.report.addRestart(transfers)
	}

	return nil
}

func restartAndReport(x *node) error {
	began := time.Now()
	stopErr := x.Stop()
	fmt.Printf("  %s has stopped after %s\n", x.Name, seconds(time.Since(began)))

	return errors.Join(stopErr, x.Start(), x.ready(readyTimeout))
}

// addRestart prints a row for each transfer, and the requests of those that have failed.
func (r *failoverReport) addRestart(transfers []*transfer) {
	for _, t := range transfers {
		result := t.judge("", false)
		r.verdicts[result]++

		fmt.Printf("    %-16s at %2.0f%% %8s  %s\n", t.name(), 100*t.progressAtFault, seconds(t.elapsed), result)
		if t.err != nil {
			fmt.Printf("    %v\n%s", t.err, formatRequests(t.requests))
		}
	}
}
