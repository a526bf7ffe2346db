// Package audit records changes and refusals with their callers, as JSON lines in one file per node.
//
// Writing never delays a request: lines that can't be written in time are dropped and counted. The file has a maximum
// size. Changes, refusals and pulls each keep their newest lines, so that a flood of one kind doesn't displace the
// others. Lines are numbered, so that a reader that follows the log gets each line once, even if clocks are wrong.
package audit
