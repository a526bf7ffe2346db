package fsm

// Level is the version of the command set that this build can apply. A release that adds commands increments it. Each
// node records its level with BootNode when it starts, so that a new command isn't used until all members can apply it.
const Level = 2

// LevelOf returns the lowest Level at which a node can apply a command. The level is 1 unless the command has a Level
// method.
func LevelOf(c Command) int {
	switch c := c.(type) {
	case Guarded:
		return LevelOf(c.Command)
	case interface{ Level() int }:
		return c.Level()
	}
	return 1
}

// recordLevel marks the file once a command of level 2 has been applied, so that version 0.1.0 refuses to open it. An
// unknown command doesn't stop that version if it starts on this file or on a snapshot of it. It would then ignore the
// limits of namespaces, and delete tags that scoped retention rules keep.
func (c *change) recordLevel(level int) {
	const levelTwoFormat = 2

	if level >= 2 && readNumber(c.tx, keyFormat) < levelTwoFormat {
		c.put(bucketMeta, keyFormat, number(levelTwoFormat))
	}
}
