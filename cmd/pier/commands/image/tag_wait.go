package image

import (
	"errors"
	"fmt"
	"net/http"
	"slices"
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

	set := func() error {
		_, err := s.CallAndPrint(client.SetTags, request, cli.PrintLine(outcome))

		// A node of version 1.0.0-rc.1 lacks the field, and records every move as a return.
		if request.Rollback && cli.IsVersionMismatch(err) {
			request.Rollback = false
			_, err = s.CallAndPrint(client.SetTags, request, cli.PrintLine(outcome))
		}
		return err
	}
	if !w.enabled {
		return set()
	}

	original, err := currentImages(s, request)
	if err != nil {
		return err
	}

	deadline := time.Now().Add(w.timeout)
	for {
		err := set()
		if !mayPassLater(err) {
			return err
		}

		remaining := time.Until(deadline)
		if remaining <= 0 {
			return fmt.Errorf("gave up after %s (see --timeout): %w", units.FormatDuration(w.timeout), err)
		}

		s.Warn("waiting for a scan: " + err.Error()) // Warn prints each text only once.
		if err := wait.Sleep(s.Context(), min(scanPollInterval, remaining)); err != nil {
			return cli.OrInterrupted(s.Cmd, err, "no tag was changed")
		}

		current, err := currentImages(s, request)
		if err != nil {
			return err
		}
		if !slices.Equal(current, original) {
			return errors.New("a tag has moved during the wait; check `pier image history` before you repeat the command")
		}
	}
}

func mayPassLater(err error) bool {
	refusal, ok := errors.AsType[*client.Error](err)
	return ok && (refusal.AwaitsScan || refusal.Status == http.StatusServiceUnavailable)
}

// currentImages returns the digests of those of the request's tags that exist. They reveal a newer release, which a
// command that has waited must not overwrite.
func currentImages(s *cli.Session, request client.SetTagsRequest) ([]string, error) {
	var digests []string
	for _, name := range request.Tags {
		page, err := s.Call(client.ListTags, client.TagsRequest{Repository: request.Repository, Tag: name})
		if err != nil {
			return nil, err
		}

		for _, tag := range page.Tags {
			digests = append(digests, tag.Digest)
		}
	}
	return digests, nil
}
