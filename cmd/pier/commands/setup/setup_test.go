package setup

import (
	"fmt"
	"slices"
	"testing"
)

func TestMachinesTryNodesInDifferentOrders(t *testing.T) {
	nodes := []endpoint{{address: "a:1"}, {address: "b:1"}, {address: "c:1"}}
	reversed := []endpoint{nodes[2], nodes[1], nodes[0]}
	first := map[string]int{}
	for i := range 300 {
		order := orderFor(fmt.Sprint("worker", i), nodes)
		again := orderFor(fmt.Sprint("worker", i), reversed)
		if len(order) != 3 || !slices.EqualFunc(order, again, func(a, b endpoint) bool { return a.address == b.address }) {
			t.Fatalf("one machine got the node orders %v and %v, want the same order of all three nodes", order, again)
		}
		first[order[0].address]++
	}
	for _, n := range nodes {
		if first[n.address] < 70 {
			t.Errorf("%s is first on %d of 300 machines, want at least 70", n.address, first[n.address])
		}
	}
}
