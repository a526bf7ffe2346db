package cli

import (
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"slices"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"pier/api/client"
	"pier/internal/model"
)

// These are the error codes for failures of the command itself. Scripts depend on them, so none may be renamed.
const (
	codeUsage       = "USAGE"
	codeInterrupted = "INTERRUPTED"
	codeIncomplete  = "INCOMPLETE"
)

// ErrorCodes lists the codes that a command can print in addition to those of the API.
var ErrorCodes = []string{
	client.CodeNoQuorum, client.CodeUnreachable, client.CodeUntrusted, client.CodeFailed,
	codeUsage, codeInterrupted, codeIncomplete,
}

// Failure is the JSON that a failed command prints.
type Failure struct {
	Error struct {
		Code    string `json:"code"`
		Message string `json:"message"`
	} `json:"error"`
}

// NoSuchName returns the error for a repository, an account or another object that a command has looked for in a list.
// It has the same code as if the node had looked.
func NoSuchName(format string, args ...any) error {
	return &client.Error{Status: http.StatusNotFound, Code: "NAME_UNKNOWN", Message: fmt.Sprintf(format, args...)}
}

// NoSuchImage is like NoSuchName, for a tag or an image.
func NoSuchImage(format string, args ...any) error {
	return &client.Error{Status: http.StatusNotFound, Code: "MANIFEST_UNKNOWN", Message: fmt.Sprintf(format, args...)}
}

// NoteStale is the value of client.Options.NoteStale for the clients of a command.
func (s *Session) NoteStale(reason string) { s.stale.Store(reason) }

// LacksQuorum reports whether the node has answered this command from its own state, for lack of a quorum.
func (s *Session) LacksQuorum() bool { return s.stale.Load() == model.StaleNoQuorum }

// missCodes holds the codes with which a node says that it lacks something, including an account or a grant.
var missCodes = []string{"NAME_UNKNOWN", "MANIFEST_UNKNOWN", "BLOB_UNKNOWN", "UNAUTHORIZED", "DENIED"}

// doubtStaleMisses wraps a command, so that it reports an outage if a node with an outdated state doesn't find
// something. Otherwise a script would take a tag for missing that the other nodes have.
func (s *Session) doubtStaleMisses(runCommand RunFunc) RunFunc {
	return func(cmd *cobra.Command, args []string) error {
		err := runCommand(cmd, args)
		isMiss := slices.Contains(missCodes, client.CodeOf(err))

		var reason string
		switch {
		case isMiss && s.LacksQuorum():
			reason = model.ErrNoQuorum.Error()
		case isMiss && s.stale.Load() == model.StaleBehind:
			reason = "this node is still catching up with the others"
		default:
			return err
		}

		return &client.Error{
			Status:   http.StatusServiceUnavailable,
			Code:     "UNAVAILABLE",
			Message:  reason + ", so this answer may be outdated: " + err.Error(),
			NoQuorum: s.LacksQuorum(),
		}
	}
}

// errorCode returns the code for the results of ExitStatus.
func errorCode(exitCode int, err error) string {
	code := client.CodeOf(err)

	switch {
	case exitCode == ExitNoQuorum:
		return client.CodeNoQuorum
	case exitCode == ExitInterrupted:
		return codeInterrupted
	case exitCode == ExitUsage && code == client.CodeFailed:
		return codeUsage
	case err == nil:
		return codeIncomplete
	default:
		return code
	}
}

// PrintFailure prints the code of a failed command as one line of JSON. exitCode and err are the results of ExitStatus,
// and message describes err. The line goes to standard error, because standard output may already have a result or an
// archive, and because a script that ignores the exit code must not take the line for a result.
func PrintFailure(stderr io.Writer, exitCode int, err error, message string) {
	if exitCode == 0 || exitCode == ExitNo {
		return
	}

	var failure Failure
	failure.Error.Code = errorCode(exitCode, err)
	failure.Error.Message = cmp.Or(message, "the command's result says what is wrong")

	_ = json.NewEncoder(stderr).Encode(failure) // The exit code still tells of the failure.
}

// WantsJSON reports whether a command line has -o json. It reads the line itself, because cobra stops at the first
// mistake.
func WantsJSON(root *cobra.Command, args []string) bool {
	cmd, rest, _ := root.Find(args)

	flags := flagsOf(cmd)
	flags.ParseErrorsAllowlist.UnknownFlags = true
	if flags.Lookup("output") == nil && flags.ShorthandLookup("o") == nil {
		flags.StringP("output", "o", "", "") // The command may be unknown.
	}

	wantsJSON := false
	_ = flags.ParseAll(rest, func(flag *pflag.Flag, value string) error {
		wantsJSON = wantsJSON || (flag.Name == "output" && value == "json")
		return nil
	})

	return wantsJSON
}
