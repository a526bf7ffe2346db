//go:build e2e

package upgrade

import (
	"fmt"
	"strings"
	"testing"

	"pier/test/kit/ports"
	"pier/test/kit/process"
	"pier/test/kit/wait"
)

// Version 0.1.0 stored no replication settings, and its nodes could have different flags. After the upgrade, the status
// reports the disagreement while one node is still down. Once all nodes are up, the cluster adopts the safest values.
func TestUpgradeAdoptsSafestOfDifferingReplicationFlags(t *testing.T) {
	t.Parallel()

	var hosts []process.Host
	for _, flags := range []string{"--replicas=2", "--replicas=3 --write-quorum=1", "--replicas=1"} {
		hosts = append(hosts, process.Host{
			Listen: ports.Address(t), ClusterListen: ports.Address(t), Args: strings.Fields(flags),
		})
	}

	_, nodes := recording{"level-1-empty", firstRelease, 3, stopAll}.open(t, buildCurrent(t), hosts...)

	await := func(command, want string) {
		wait.Until(t, waitTimeout, command, func() error {
			out, err := nodes[0].Pier(t.Context(), strings.Fields(command)...)
			if said := fmt.Sprint(out, err); !strings.Contains(said, want) {
				return fmt.Errorf("the command printed %q, want it to contain %q", said, want)
			}
			return nil
		})
	}

	must(t, nodes[0].Start())
	must(t, nodes[1].Start())
	await("cluster status", "follows its own --replicas")
	await("cluster set --replicas 3 --force", "until node n3 has started with this version")

	must(t, nodes[2].Start())
	await("cluster status", "replicas: 3, write quorum: a majority")
	await("cluster status", ": healthy")
}
