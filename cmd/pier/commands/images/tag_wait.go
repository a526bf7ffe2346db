package images

import (
	"errors"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"pier/api/client"
	"pier/cmd/pier/cli"
	"pier/internal/units"
	"pier/internal/wait"
)

// scanPollInterval is the pause between two attempts to set a tag that waits for a scan.
const scanPollInterval = 5 * time.Second

// scanWait holds the flags that make a command wait for the scan that a release gate requires.
type scanWait struct {
	enabled bool
	timeout time.Duration
}

func (w *scanWait) addFlags(cmd *cobra.Command) {
	w.timeout = 10 * time.Minute
	cmd.Flags().BoolVar(&w.enabled, "wait", false, "if a release gate needs a scan of the image, wait for that scan")
	cmd.Flags().Var((*units.DurationFlag)(&w.timeout), "timeout", "with --wait, give up after this time")
}

// setTags sends a request and prints the outcome. With --wait, it repeats the request while only a scan is missing.
func (w *scanWait) setTags(s *cli.Session, request client.SetTagsRequest, outcome string) error {
	if s.Cmd.Flags().Changed("timeout") && !w.enabled {
		return cli.UsageError("--timeout needs --wait")
	}

	deadline := time.Now().Add(w.timeout)
	for {
		_, err := cli.CallAndPrint(s, client.SetTags, request, cli.PrintLine(outcome))
		refusal, isRefused := errors.AsType[*client.Error](err)
		if !w.enabled || !isRefused || !refusal.AwaitsScan {
			return err
		}

		remaining := time.Until(deadline)
		if remaining <= 0 {
			return fmt.Errorf("gave up after %s (see --timeout): %w", units.FormatDuration(w.timeout), err)
		}

		s.Warn("waiting for a scan of " + cli.ShortDigest(request.Digest)) // Warn prints each text only once.
		if err := wait.Sleep(s.Context(), min(scanPollInterval, remaining)); err != nil {
			return cli.OrInterrupted(s.Cmd, err, "no tag was changed")
		}
	}
}
