package cli

import (
	"errors"
	"fmt"
	"math"
	"strconv"

	"github.com/spf13/cobra"

	"pier/internal/units"
)

// NoLimit asks for all entries of a list.
const NoLimit = math.MaxInt

// LimitFlag is the --limit flag of a list. Its default applies only to tables, so that a script never gets a partial
// list without asking for one. It implements pflag.Value.
type LimitFlag struct {
	Value int
	IsSet bool
}

// Add defines the flag. entries names what the command lists, in the plural.
func (l *LimitFlag) Add(cmd *cobra.Command, tableDefault int, entries string) {
	l.Value = tableDefault
	cmd.Flags().Var(l, "limit", "maximum number of "+entries+"; 0 means all, which is the default with -o json")
}

// Set parses the flag's argument.
func (l *LimitFlag) Set(text string) error {
	if units.IsUnlimited(text) {
		text = "0"
	}

	value, err := strconv.Atoi(text)
	if err != nil || value < 0 {
		return errors.New("want a positive number, or 0 for no limit")
	}

	l.Value = value
	l.IsSet = true
	return nil
}

// String returns the value in a form that Set accepts.
func (l *LimitFlag) String() string { return strconv.Itoa(l.Value) }

// Type returns the name that help texts use for the flag's argument.
func (l *LimitFlag) Type() string { return "int" }

// Limit returns the number of entries to list in the selected output format, which may be NoLimit.
func (o *Output) Limit(flag LimitFlag) int {
	isForScript := o.Format == "json" || o.Quiet()
	if flag.Value == 0 || (isForScript && !flag.IsSet) {
		return NoLimit
	}
	return flag.Value
}

// WarnOfLimit says which entries a limit has left out. Call it after printing the list, so that the warning doesn't
// scroll out of sight.
func (s *Session) WarnOfLimit(omitted string, limit int) {
	s.Warn(fmt.Sprintf("%s are not listed; raise --limit above %d, or use --limit 0", omitted, limit))
}
