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

// The nodes of version 0.1.0 disagree about the replicas. A cluster that starts on their data directories doesn't call
// that healthy while one of them is missing. At the end, the safest values win.
func TestUpgradeWithDisagreeingFlags(t *testing.T) {
	previous, current := buildRelease(t, firstRelease), buildCurrent(t)

	var hosts []process.Host
	for _, flags := range []string{"--replicas=2", "--replicas=3 --write-quorum=1", "--replicas=1"} {
		hosts = append(hosts, process.Host{
			Listen: ports.Address(t), ClusterListen: ports.Address(t), Args: strings.Fields(flags),
		})
	}
	nodes := previous.start(t, t.TempDir(), len(hosts), hosts...).Nodes

	for _, n := range nodes {
		must(t, n.Stop())
		n.SetBinary(current.path)
	}

	await := func(command, want string) {
		wait.Until(t, patience, command, func() error {
			out, err := nodes[0].Pier(t.Context(), strings.Fields(command)...)
			if said := fmt.Sprint(out, err); !strings.Contains(said, want) {
				return fmt.Errorf("it says %q, want %q", said, want)
			}
			return nil
		})
	}

	must(t, nodes[0].Start())
	must(t, nodes[1].Start())
	await("cluster status", "follows its own --replicas")
	await("cluster set --replicas 3 --force", "needs a newer version of pier on node n3")

	must(t, nodes[2].Start())
	await("cluster status", "replicas: 3, write quorum: a majority")
	await("cluster status", ": healthy")
}
