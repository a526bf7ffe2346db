package main

// targets lists the packages that decide without I/O. If a package's results improve, record the new ones.
var targets = []target{
	{dir: "images/retention", minScore: 100, maxUncovered: 4, equivalents: []equivalent{
		{"versions.go", "if count > 0 && lowest.Compare(limit) <= 0 {", "It replaces a version with an equal one."},
	}},
	{dir: "images/signature", minScore: 100, maxUncovered: 1},
	{dir: "internal/outcome", minScore: 100, maxUncovered: 4},
	{dir: "blobsync/placement", minScore: 99.3, equivalents: []equivalent{
		{"chain.go", "if firstOutside > 0 && l.lacksZone(replicas) {", "The first node is never outside its own zone."},
		{"layout.go", "if l.Replicas() <= len(holders) {", "It ranks the nodes although all of them are holders."},
		{"layout.go", "return order >= 0", "A tie has been handled before."},
		{"tolerance.go", "if replicas < len(zones) {", "With one zone for each replica, both branches need all zones."},
	}},
	{dir: "cluster/health", minScore: 100, maxUncovered: 22, equivalents: []equivalent{
		{
			"voters.go", "if len(zones) < 3 || maxVoters <= 3 || largestZone == 1 {",
			"Three zones can always supply three voters, so the loop returns three too.",
		},
	}},
	{dir: "api/access/auth", minScore: 99.7, maxUncovered: 54, equivalents: []equivalent{
		{"namespaces.go", "if rank[group] == 0 || turns[namespace] <= rank[group] {", "It assigns the same rank again."},
		{
			"passwords.go",
			`hasPassword := principal.Kind == KindUser && principal.Provider == "" && len(principal.Password) >= 0`,
			"An empty hash matches nothing, and the dummy hash is then checked too.",
		},
	}},
}
