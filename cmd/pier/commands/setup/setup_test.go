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
			t.Fatalf("one machine got %v and %v", order, again)
		}
		first[order[0].address]++
	}
	for _, n := range nodes {
		if first[n.address] < 70 {
			t.Errorf("%s is first on %d of 300 machines", n.address, first[n.address])
		}
	}
}
