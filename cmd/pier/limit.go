package main

import (
	"errors"
	"fmt"
	"math"
	"strconv"

	"github.com/spf13/cobra"
)

// noLimit asks for all entries of a list.
const noLimit = math.MaxInt

// limitFlag is the --limit flag of a list. Its default applies only to tables, so that a script never gets a partial
// list without asking for one. It implements pflag.Value.
type limitFlag struct {
	value int
	isSet bool
}

// add defines the flag. entries names what the command lists, in the plural.
func (l *limitFlag) add(cmd *cobra.Command, tableDefault int, entries string) {
	l.value = tableDefault
	cmd.Flags().Var(l, "limit", "maximum number of "+entries+"; 0 means all, which is the default with -o json")
}

// Set parses the flag's argument.
func (l *limitFlag) Set(text string) error {
	value, err := strconv.Atoi(text)
	if err != nil || value < 0 {
		return errors.New("want a positive number, or 0 for no limit")
	}

	l.value = value
	l.isSet = true
	return nil
}

// String returns the value in a form that Set accepts.
func (l *limitFlag) String() string { return strconv.Itoa(l.value) }

// Type returns the name that help texts use for the flag's argument.
func (l *limitFlag) Type() string { return "int" }

// limit returns the number of entries to list in the selected output format, which may be noLimit.
func (o *output) limit(flag limitFlag) int {
	if flag.value == 0 || (o.format == "json" && !flag.isSet) {
		return noLimit
	}
	return flag.value
}

// warnOfLimit says which entries a limit has left out. Call it after printing the list, so that the warning doesn't
// scroll out of sight.
func (s *controlOptions) warnOfLimit(omitted string, limit int) {
	s.warn(fmt.Sprintf("%s are not listed; raise --limit above %d, or use --limit 0 for all", omitted, limit))
}
