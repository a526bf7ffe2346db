// Package disk has the file operations that several parts of Pier need: it marks the directories that Pier owns,
// replaces and removes files safely, decides whether there is room on a disk (Space), keeps its queue short (Budget),
// proves that it takes writes (Disk), and locks files against other processes (Lock and Unlock).
//
// Pier removes only files that it wrote. It claims a directory before it writes there, and even then it removes only
// names that it could have made. It never truncates a file that has another name, such as a copy made with `cp -al`.
package disk
