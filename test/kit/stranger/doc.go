// Package stranger helps tests show that Pier removes only the files that it wrote. It plants files that belong to
// someone else, and fails the test if one of them is missing or changed at the end. Start with [Files].
//
// [Inherit] simulates a different kind of outsider: a child process that keeps one of Pier's files open.
package stranger
