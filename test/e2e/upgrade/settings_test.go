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

// The nodes of version 0.1.0 disagree about the replicas. During the upgrade, the first new node doesn't call that
// healthy, and keeps stops safe although an old node leads. At the end, the safest values win.
func TestUpgradeWithDisagreeingFlags(t *testing.T) {
	previous, current := buildRelease(t, firstRelease), buildCurrent(t)

	var hosts []process.Host
	for _, flags := range []string{"--replicas=2", "--replicas=3 --write-quorum=1", "--replicas=1"} {
		hosts = append(hosts, process.Host{
			Listen: ports.Address(t), ClusterListen: ports.Address(t), Args: strings.Fields(flags),
		})
	}
	nodes := previous.start(t, t.TempDir(), len(hosts), hosts...).Nodes

	upgrade := func(n *process.Node) {
		must(t, n.Stop())
		n.SetBinary(current.path)
		must(t, n.Start())
		wait.Until(t, patience, n.Name+" is ready", func() error { return n.CheckReady(t.Context()) })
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

	upgrade(nodes[0])
	await("cluster status", "follows its own --replicas")
	await("cluster set --replicas 3", "needs a newer version of pier on node n2")
	await("upstream add old.lan --offline --allow **/app", "needs a newer version of pier on node n2")
	await("webhook add ci http://ci.lan --registry r.lan --repository **/app", "needs a newer version of pier")
	await("cluster drain n1", "can be stopped")
	await("cluster drain n2", "n1 is drained")
	await("cluster undrain n1", "gets layers again")

	upgrade(nodes[1])
	upgrade(nodes[2])
	await("cluster status", "replicas: 3, write quorum: a majority")
	await("cluster status", ": healthy")
}
