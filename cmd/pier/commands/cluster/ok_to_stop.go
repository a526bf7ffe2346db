package cluster

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/dustin/go-humanize/english"
	"github.com/spf13/cobra"

	"pier/api/client"
	"pier/cmd/pier/cli"
	"pier/internal/units"
	"pier/internal/wait"
)

func newOKToStop(s *cli.Session) *cobra.Command {
	var waitForOK bool
	var timeout time.Duration

	cmd := &cobra.Command{
		Use:   "ok-to-stop NODE...",
		Short: "Check whether nodes can be stopped without disrupting pushes and pulls",
		Long: "Nodes that are down or drained count as already stopped. The check reserves nothing, so two\n" +
			"operators who run it at the same time may both be told to go ahead. Use `pier cluster drain` to\n" +
			"prevent that.\n\n" +
			"The exit code is 0 if the nodes can be stopped, 3 if they can't, and 1 if the check fails.",
		Example: "  pier cluster ok-to-stop node2 node3\n" +
			"  pier cluster ok-to-stop node2 --wait --timeout 10m && ssh node2 systemctl restart pier",
		Args: cobra.MinimumNArgs(1),
		RunE: func(_ *cobra.Command, nodes []string) error {
			return checkStop(s, nodes, waitForOK, timeout)
		},
	}
	cmd.Flags().BoolVar(&waitForOK, "wait", false, "wait until the nodes can be stopped")
	cmd.Flags().Var((*units.TimeLimitFlag)(&timeout), "timeout", "give up after this time; 0 means never")

	return cmd
}

// checkStop prints whether the nodes can be stopped safely. With waitForOK, checkStop waits until they can. If the
// timeout expires first, the last negative verdict is printed.
func checkStop(s *cli.Session, nodes []string, waitForOK bool, timeout time.Duration) error {
	if timeout < 0 {
		return cli.UsageError("--timeout: want a duration such as 10m, or 0 for no limit")
	}

	ctx := s.Context()
	if timeout != 0 {
		limited, cancel := context.WithTimeout(ctx, timeout)
		defer cancel()
		ctx = limited
	}

	request := client.StopRequest{Nodes: strings.Join(nodes, ",")}
	slow := time.AfterFunc(noticeInterval, func() {
		fmt.Fprintln(s.Cmd.ErrOrStderr(), "waiting for the nodes to list their replicas")
	})
	verdict, err := client.CheckStop.Do(ctx, s.Client(), request)
	slow.Stop()
	if err != nil {
		return err
	}

	if waitForOK {
		verdict, err = awaitStop(ctx, s.Client(), request, verdict, s.Cmd.ErrOrStderr())
		if err != nil && !errors.Is(ctx.Err(), context.DeadlineExceeded) {
			return err
		}
	}

	err = s.Print(verdict, func(w io.Writer) { printVerdict(w, nodes, verdict) })
	return cli.ExitUnless(verdict.OK, cli.ExitNo, err)
}

// awaitStop repeats the check until the nodes can be stopped. On failure, awaitStop returns the last verdict along with
// the error.
func awaitStop(
	ctx context.Context, api *client.Client, request client.StopRequest, verdict client.StopVerdict, notices io.Writer,
) (client.StopVerdict, error) {
	notice := waitNotice{to: notices}
	pause := pollInterval

	for !verdict.OK {
		notice.show("waiting, because " + strings.Join(verdict.Reasons, "; "))
		if err := wait.Sleep(ctx, pause); err != nil {
			return verdict, err
		}

		began := time.Now()
		next, err := client.CheckStop.Do(ctx, api, request)
		if err != nil {
			return verdict, err
		}

		verdict = next

		// A check may have to visit every blob, so slow checks are repeated less often.
		pause = max(pollInterval, 2*time.Since(began))
	}

	return verdict, nil
}

func printVerdict(w io.Writer, nodes []string, verdict client.StopVerdict) {
	names := english.WordSeries(nodes, "and")
	if verdict.OK {
		fmt.Fprintln(w, names+" can be stopped now; this check reserves nothing, but `pier cluster drain` does")
		return
	}

	fmt.Fprintln(w, "it is not safe to stop "+names+":")
	for _, reason := range verdict.Reasons {
		fmt.Fprintln(w, "  - "+reason)
	}
}
