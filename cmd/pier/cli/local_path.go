package cli

import (
	"errors"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
)

var (
	// likelySubcommands lists words that users type in place of a path, because they expect a subcommand.
	likelySubcommands = []string{
		"add", "cancel", "check", "create", "delete", "describe", "export", "forget", "get", "help", "history", "import",
		"info", "init", "inspect", "list", "ls", "now", "prune", "remove", "restore", "resume", "rm", "run", "save",
		"schedule", "set", "show", "start", "stats", "status", "stop", "verify",
	}

	// oftenMistyped lists the subcommands whose misspellings count too. The others are too close to ordinary names.
	oftenMistyped = []string{"create", "delete", "list", "prune", "remove", "restore", "status", "verify"}

	// timeOfDay matches a time in a name such as pier-2026-12-29T03:00, whose colons don't follow a host.
	timeOfDay = regexp.MustCompile(`(^|[^\d.])\d\d(:\d\d){1,2}([+-]\d\d:\d\d)?(\D|$)`)
)

// CheckDestination returns a usage error if the user probably didn't mean the argument as a local path to write to:
// it has the form HOST:PATH, or it looks like a subcommand and doesn't exist yet. ./NAME is always accepted.
func CheckDestination(path string) error {
	first, _, _ := strings.Cut(path, "/")
	if strings.Contains(timeOfDay.ReplaceAllString(first, "$4"), ":") {
		return UsageError("%s looks like a path on another machine; mount that storage and name the mount point, "+
			"or write ./%[1]s for a local path", path)
	}

	if resemblesSubcommand(path) && IsMissing(path) {
		return UsageError("%s looks like a subcommand; see --help, or write ./%[1]s for a local path", path)
	}

	return nil
}

// IsMissing reports whether nothing exists at the path.
func IsMissing(path string) bool {
	_, err := os.Stat(path)
	return errors.Is(err, os.ErrNotExist)
}

func resemblesSubcommand(name string) bool {
	if strings.ContainsAny(name, "/.0123456789") {
		return false
	}

	name = strings.ToLower(name)
	isMisspelled := func(verb string) bool {
		isParticiple := name == verb+"d" // "restored" is an ordinary name for a directory.
		return !isParticiple && differsByOneTypo(name, verb)
	}
	return slices.Contains(likelySubcommands, name) || slices.ContainsFunc(oftenMistyped, isMisspelled)
}

// differsByOneTypo reports whether adding, dropping or replacing a letter, or swapping two neighbors, turns a into b.
func differsByOneTypo(a, b string) bool {
	for a != "" && b != "" && a[0] == b[0] {
		a, b = a[1:], b[1:]
	}
	for a != "" && b != "" && a[len(a)-1] == b[len(b)-1] {
		a, b = a[:len(a)-1], b[:len(b)-1]
	}

	if len(a) == 2 && len(b) == 2 {
		return a[0] == b[1] && a[1] == b[0]
	}
	return max(len(a), len(b)) == 1
}

// AbsolutePath returns a path in the form that tells the user where a command has written. It returns the path
// unchanged if the working directory is unknown.
func AbsolutePath(path string) string {
	absolute, err := filepath.Abs(path)
	if err != nil {
		return path
	}

	return absolute
}
