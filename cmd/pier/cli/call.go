package cli

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"pier/api/client"
)

// RunFunc is the type of a command's RunE function.
type RunFunc = func(_ *cobra.Command, args []string) error

// readTimeout limits read-only API calls. Other calls have no timeout, because they can take very long: for example, a
// node that leaves the cluster first copies its blobs to the other nodes.
const readTimeout = 30 * time.Second

// Call makes an admin API call on the selected node, and returns the response without printing it.
func (s *Session) Call[In, Out any](call client.Call[In, Out], request In) (Out, error) {
	response, err := call.Do(s.Context(), s.Client(), request)
	nameFlag(s.Cmd, err)
	return response, err
}

// settingFlags maps the name of a setting in the admin API to the name of its flag, where the two differ.
var settingFlags = map[string]string{"in_use": "in-use", "types": "type", "headers": "header-file"}

// nameFlag rewrites a node's error about a setting, so that it begins with the flag that the user has typed.
func nameFlag(cmd *cobra.Command, err error) {
	refusal, ok := errors.AsType[*client.Error](err)
	if !ok {
		return
	}

	if flag := cmd.Flags().Lookup(cmp.Or(settingFlags[refusal.Setting], refusal.Setting)); flag != nil {
		refusal.Message = "--" + flag.Name + strings.TrimPrefix(refusal.Message, refusal.Setting)
	}
}

// CallAndPrint makes an admin API call, prints the response, and returns it. The response is printed as JSON with -o
// json, and by printText otherwise.
func (s *Session) CallAndPrint[In, Out any](
	call client.Call[In, Out], request In, printText func(io.Writer, Out),
) (Out, error) {
	response, err := s.Call(call, request)
	if err != nil {
		return response, err
	}

	return response, s.Print(response, func(w io.Writer) { printText(w, response) })
}

// PrintLine returns a printer for CallAndPrint that prints a fixed line. It suits calls that have an empty response.
func PrintLine(line string) func(io.Writer, client.None) {
	return func(w io.Writer, _ client.None) { fmt.Fprintln(w, line) }
}

// Bind returns the RunE function of a command that is implemented by a function of the session.
func (s *Session) Bind(run func(s *Session, args []string) error) RunFunc {
	return func(_ *cobra.Command, args []string) error { return run(s, args) }
}

// RunAction returns the RunE function of a command that makes a single change. prepare turns the command's arguments
// into the request, and into the line to print on success.
func (s *Session) RunAction[In any](
	call client.Call[In, client.None], prepare func(args []string) (request In, outcome string),
) RunFunc {
	return func(_ *cobra.Command, args []string) error {
		request, outcome := prepare(args)
		_, err := s.CallAndPrint(call, request, PrintLine(outcome))
		return err
	}
}

// RunQuery returns the RunE function of a command that makes a single call without parameters, and prints the response.
func (s *Session) RunQuery[Out any](call client.Call[client.None, Out], printText func(io.Writer, Out)) RunFunc {
	return func(*cobra.Command, []string) error {
		_, err := s.CallAndPrint(call, client.None{}, printText)
		return err
	}
}
