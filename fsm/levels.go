package fsm

// Level is the highest level of the commands that this build can apply. A release that adds commands increments it.
// Each node records its level with BootNode.
const Level = 2

// LevelOf returns the level that a node needs to apply a command. It is 1 unless the command has a method Level.
func LevelOf(c Command) int {
	switch c := c.(type) {
	case Guarded:
		return LevelOf(c.Command)
	case interface{ Level() int }:
		return c.Level()
	}
	return 1
}
