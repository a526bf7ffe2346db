package setup

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"pier/cmd/pier/cli"
)

// programDirs lists where container tools are usually installed. The PATH of sudo often lacks some of these.
var programDirs = []string{"/usr/bin", "/usr/sbin", "/usr/local/bin", "/usr/local/sbin", "/opt/bin", "/snap/bin"}

// wantsHintFor reports whether to print the advice for a client: either one of its programs is installed, or the user
// has asked for everything.
func (c *clientFiles) wantsHintFor(programs ...string) bool {
	return c.verbose || slices.ContainsFunc(programs, c.isInstalled)
}

func (c *clientFiles) isInstalled(program string) bool {
	dirs := slices.Concat(filepath.SplitList(os.Getenv("PATH")), programDirs)
	return slices.ContainsFunc(dirs, func(dir string) bool {
		info, err := os.Stat(filepath.Join(c.root, dir, program))
		return err == nil && !info.IsDir()
	})
}

// printSummary says how many files the command has written.
func (c *clientFiles) printSummary() {
	if c.dryRun {
		fmt.Fprintln(c.out, "\nnothing was written (--dry-run)")
		return
	}

	fmt.Fprintf(c.out, "\n%s written, %d up to date\n", cli.Counted(c.changed, "file"), c.unchanged)
	if !c.verbose {
		fmt.Fprintln(c.out, "--verbose lists the files, and the steps for clients that aren't installed here.")
	}
}
