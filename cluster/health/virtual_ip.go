package health

import (
	"slices"
	"strings"
)

// MisplacedVirtualIPs returns the virtual IP addresses that no responding node holds, or that several hold, with the
// names of their holders. Nodes in different subnets can have different addresses.
func (s Status) MisplacedVirtualIPs() map[string][]string {
	mayHaveUnknownHolder := slices.ContainsFunc(s.Nodes, func(n NodeStatus) bool {
		return n.Answers && n.VirtualIPs == nil
	})

	misplaced := make(map[string][]string)
	for _, n := range s.Nodes {
		for address := range n.VirtualIPs {
			holders := s.holdersOf(address)
			isMissing := len(holders) == 0 && !mayHaveUnknownHolder
			if isMissing || len(holders) > 1 {
				misplaced[address] = holders
			}
		}
	}

	return misplaced
}

// holdersOf never returns nil, because the admin API shows the result as an array.
func (s Status) holdersOf(address string) []string {
	holders := []string{}
	for _, n := range s.Nodes {
		if n.VirtualIPs[address] {
			holders = append(holders, n.label())
		}
	}

	return holders
}

func (s Status) virtualIPProblems() []string {
	var problems []string
	for address, holders := range s.MisplacedVirtualIPs() {
		problem := "no responding node holds the virtual IP address " + address
		if len(holders) > 0 {
			problem = "several nodes hold the virtual IP address " + address + ": " + strings.Join(holders, ", ")
		}
		problems = append(problems, problem)
	}

	slices.Sort(problems)
	return problems
}
