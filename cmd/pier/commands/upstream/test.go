package upstream

import (
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"pier/api/client"
	"pier/cmd/pier/cli"
)

func newTest(s *cli.Session) *cobra.Command {
	return &cobra.Command{
		Use:   "test NAME",
		Short: "Check that an upstream is reachable and accepts its credentials",
		Long: "The check runs on the node that this command talks to.\n\n" +
			"The exit code is 0 if the check succeeds, and 3 if not.",
		Example: "  pier upstream test docker.io",
		Args:    cobra.ExactArgs(1),
		RunE:    s.Bind(testUpstream),
	}
}

func testUpstream(s *cli.Session, args []string) error {
	request := client.UpstreamName{Name: args[0]}
	result, err := s.CallAndPrint(client.TestUpstream, request, func(w io.Writer, result client.UpstreamTest) {
		if result.Failure != "" {
			fmt.Fprintf(w, "%s fails: %s\n", request.Name, result.Failure)
		} else {
			fmt.Fprintf(w, "%s answers in %d ms\n", request.Name, result.Milliseconds)
		}
	})

	return cli.ExitUnless(result.Failure == "", cli.ExitNo, err)
}
