// Package disk provides the file operations that several parts of Pier share. The operations are largely independent,
// so start with the one that you need:
//   - WriteFile, Rename and Free replace and remove files in a way that is safe against crashes.
//   - Claim marks a directory as belonging to Pier.
//   - Space decides whether a disk has enough free space for a write.
//   - Budget throttles large writes, so that the Raft log doesn't wait behind them.
//   - Disk checks regularly that a disk still accepts writes.
//   - Lock and Unlock protect a file from other processes.
//
// Pier removes only files that it wrote. It claims a directory before writing to it, and even there it removes only
// files whose names it could have chosen. It never truncates a file that has another hard link, such as a snapshot made
// with `cp -al`.
package disk
