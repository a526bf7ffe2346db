package statefile

import "os"

// Ruin is a way to make a whole database file unusable. It works for the Raft log as well as for the state.
type Ruin struct {
	Name  string
	Apply func(path string) error
}

// Ruins lists the kinds of damage that power cuts, file system checks and operators cause.
var Ruins = []Ruin{
	{"missing", os.Remove},
	{"empty", func(path string) error { return os.Truncate(path, 0) }},
	{"truncated", func(path string) error { return os.Truncate(path, 9000) }},
	{"zeroed", zeroPages},
}

// zeroPages overwrites everything after the two meta pages.
func zeroPages(path string) error {
	content, err := os.ReadFile(path)
	if err != nil {
		return err
	}

	clear(content[2*os.Getpagesize():])
	return os.WriteFile(path, content, 0o600)
}
