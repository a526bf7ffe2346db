package audit

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"pier/api/client"
	"pier/cmd/pier/cli"
	"pier/internal/disk"
	"pier/internal/textfile"
	"pier/internal/wait"
)

// maxCursorFile is the maximum size of the file that holds the cursor, in bytes.
const maxCursorFile = 4096

// eventsOptions holds the flags of `pier audit events`, and the command's position in the event log.
type eventsOptions struct {
	cli.Session
	repositories []string
	tags         []string
	types        []string
	follow       bool
	cursorFile   string
	script       string

	// request selects the events. Its After field is the cursor, which advances as events are handled.
	request client.EventsRequest
	// saved is true once this run has recorded a cursor. Until then, the cursor file may be missing or out of date.
	saved bool
}

// newEvents returns the `pier audit events` command.
func newEvents() *cobra.Command {
	o := &eventsOptions{}

	cmd := &cobra.Command{
		Use:   "events",
		Short: "List or follow pushes, other changes to tags and repositories, and new vulnerabilities",
		Long: "The cluster keeps the last 100,000 events. You see the events of the repositories on which you have\n" +
			"the pull permission. --follow and --exec start with the next event, unless --since, --after or the\n" +
			"--cursor file gives another starting point.\n\n" +
			"--exec runs a shell command for each event, one at a time. The command receives the event as JSON on\n" +
			"standard input, and in the environment variables PIER_EVENT_ID, PIER_EVENT_TYPE,\n" +
			"PIER_EVENT_REPOSITORY, PIER_EVENT_TAG, PIER_EVENT_DIGEST, PIER_EVENT_PREVIOUS, PIER_EVENT_SUBJECT,\n" +
			"PIER_EVENT_TO, PIER_EVENT_BY and PIER_EVENT_RESTORED. A failed command is retried until it exits\n" +
			"with 0, and only then is the cursor saved.",
		Example: "  pier audit events --since 2h --repository 'team/**'\n" +
			"  pier audit events --follow --repository team/app --cursor deploy.cursor --exec ./deploy.sh",
		Args: cobra.NoArgs,
		RunE: o.run,
	}
	o.AddFlags(cmd)

	flags := cmd.Flags()
	flags.StringSliceVar(&o.repositories, "repository", nil,
		"only events for repositories that match these patterns, such as 'team/**'")
	flags.StringSliceVar(&o.tags, "tag", nil, "only events for tags that match these patterns, such as 'v*'")
	flags.StringSliceVar(&o.types, "type", nil,
		"event types, such as tag.deleted, or all (default all, and image.pushed with --exec)")
	flags.BoolVarP(&o.follow, "follow", "f", false, "keep waiting for new events, and reconnect if the node restarts")
	flags.StringVar(&o.request.Since, "since", "", "start this far in the past, such as 2h or 3d")
	flags.StringVar(&o.request.After, "after", "",
		"start after the event with this number or ID; 'now' skips all past events")
	flags.StringVar(&o.cursorFile, "cursor", "",
		"file that records the last handled event, so that the next run resumes there")
	flags.StringVar(&o.script, "exec", "", "shell command to run for each event")
	cli.CompleteEventTypes(cmd)
	cmd.MarkFlagsMutuallyExclusive("since", "after")

	return cmd
}

// prepareRequest fills in the request's filters and starting point from the flags and the cursor file.
func (o *eventsOptions) prepareRequest() error {
	request := &o.request
	request.Repositories = strings.Join(o.repositories, " ")
	request.Tags = strings.Join(o.tags, " ")
	request.Types = strings.Join(o.types, " ")
	if request.Types == "" && o.script != "" {
		request.Types = "image.pushed"
	}

	if o.cursorFile != "" && request.After == "" {
		saved, err := textfile.Read(o.cursorFile, maxCursorFile)
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
		request.After = textfile.Trim(saved.Text)
	}

	// By default, --follow and --exec start with the next event, so that a script doesn't run for the whole history.
	hasStart := request.After != "" || request.Since != ""
	if !hasStart && (o.follow || o.script != "") {
		request.After = client.CursorNow
	}

	return nil
}

func (o *eventsOptions) run(cmd *cobra.Command, _ []string) error {
	err := o.handleAll()

	// An interrupt is the normal way to end --follow.
	if o.follow && cmd.Context().Err() != nil {
		return nil
	}

	if client.StatusOf(err) == http.StatusGone {
		return fmt.Errorf("%w; pass a valid cursor to --after, or skip to new events with --after now", err)
	}

	return err
}

// handleAll handles the past events that the flags select. With --follow, it then waits for new events.
func (o *eventsOptions) handleAll() error {
	if err := o.prepareRequest(); err != nil {
		return err
	}

	for page, err := range o.Pages(client.ListEvents, o.request, cli.NextEvents) {
		if err != nil {
			return err
		}

		if err := o.handlePage(page.Events); err != nil {
			return err
		}

		if err := o.advanceCursor(page.Next); err != nil {
			return err
		}
	}

	if !o.follow {
		return nil
	}

	return o.stream()
}

// handlePage handles each event, or prints a table if the user only wants to look at past events in a terminal.
func (o *eventsOptions) handlePage(events []client.Event) error {
	onlyLists := !o.follow && o.script == "" && o.cursorFile == ""
	if onlyLists && o.FitsTerminal() && len(events) > 0 {
		return o.Print(events, func(w io.Writer) {
			cli.Header(w, "EVENT\tTIME\tBY\tACTION\tIMAGE\tDETAILS", "BY", "DETAILS")
			for _, e := range events {
				verb, details := describeEvent(e)
				cli.Row(w, e.Sequence, cli.FormatTime(e.Time), cli.UserName(e.By), verb, details[0],
					strings.Join(details[1:], "  "))
			}
		})
	}

	for _, event := range events {
		if err := o.handle(event); err != nil {
			return err
		}
	}
	return nil
}

// stream handles new events as they happen. It reconnects whenever the stream ends, unless an event couldn't be handled
// or the node has rejected the request.
func (o *eventsOptions) stream() error {
	api := o.Client()
	lastWarning := ""

	for {
		var handleErr error
		err := api.StreamEvents(o.Context(), o.request, func(event client.Event) error {
			lastWarning = ""
			handleErr = o.handle(event)
			return handleErr
		})
		if handleErr != nil || cli.IsPermanent(err) {
			return err
		}

		isNewFailure := err != nil && err.Error() != lastWarning
		if isNewFailure && o.Context().Err() == nil {
			lastWarning = err.Error()
			fmt.Fprintf(o.Cmd.ErrOrStderr(), "warning: %v; trying again\n", err)
		}

		if err := wait.Sleep(o.Context(), time.Second); err != nil {
			return err
		}
	}
}

// handle prints an event, runs the --exec script, and advances the cursor. An event without a type only carries a new
// cursor position.
func (o *eventsOptions) handle(event client.Event) error {
	if event.Type == "" {
		return o.advanceCursor(event.ID)
	}

	// Encoding can't fail, because an event consists of strings, numbers and a time.
	data, _ := json.Marshal(event)

	line := cli.CleanLine(eventLine(event))
	if o.Format == "json" {
		line = string(data)
	}
	if _, err := fmt.Fprintln(o.Cmd.OutOrStdout(), line); err != nil {
		return err
	}

	if err := o.execute(event, append(data, '\n')); err != nil {
		return err
	}

	return o.advanceCursor(event.ID)
}

// advanceCursor records that all events up to the given ID are handled, and updates the cursor file if there is one.
func (o *eventsOptions) advanceCursor(id string) error {
	if o.request.After == id && o.saved {
		return nil
	}

	o.request.After = id
	o.saved = true
	if o.cursorFile == "" {
		return nil
	}

	return disk.WriteFile(o.cursorFile, func(f *os.File) error {
		_, err := fmt.Fprintln(f, id)
		return err
	})
}

// execute runs the --exec script for an event, and retries with backoff until the script succeeds.
func (o *eventsOptions) execute(event client.Event, input []byte) error {
	if o.script == "" {
		return nil
	}

	env := append(os.Environ(),
		"PIER_EVENT_ID="+event.ID,
		"PIER_EVENT_TYPE="+event.Type,
		"PIER_EVENT_REPOSITORY="+event.Repository,
		"PIER_EVENT_TAG="+event.Tag,
		"PIER_EVENT_DIGEST="+event.Digest,
		"PIER_EVENT_PREVIOUS="+event.Previous,
		"PIER_EVENT_SUBJECT="+event.Subject,
		"PIER_EVENT_TO="+event.To,
		"PIER_EVENT_BY="+event.By,
		"PIER_EVENT_RESTORED="+strconv.FormatBool(event.Restored),
	)

	return wait.Backoff{First: time.Second, Longest: 5 * time.Minute}.Retry(o.Context(), func() bool {
		script := exec.CommandContext(o.Context(), "sh", "-c", o.script)
		script.Env = env
		script.Stdin = bytes.NewReader(input)
		script.Stdout = o.Cmd.OutOrStdout()
		script.Stderr = o.Cmd.ErrOrStderr()
		script.WaitDelay = time.Second

		// ErrWaitDelay means that the script succeeded, but left a background process that keeps its output open.
		err := script.Run()
		if err == nil || errors.Is(err, exec.ErrWaitDelay) {
			return true
		}

		if o.Context().Err() == nil {
			fmt.Fprintf(o.Cmd.ErrOrStderr(), "warning: the command for event %d failed: %v; trying again\n",
				event.Sequence, err)
		}
		return false
	})
}

// describeEvent says what has happened. The first detail is the name of the image or repository.
func describeEvent(e client.Event) (string, []string) {
	_, verb, _ := strings.Cut(e.Type, ".")
	details := []string{cli.Image{Repo: e.Repository, Tag: e.Tag}.String()}

	switch {
	case e.Findings != nil:
		details = append(details, cli.ShortDigest(e.Digest), describeFindings(*e.Findings))
	case e.Subject != "":
		verb = "attached"
		details = append(details, cli.ShortDigest(e.Digest), "to "+cli.ShortDigest(e.Subject), e.ArtifactType)
	case e.Digest != "":
		details = append(details, cli.ShortDigest(e.Digest), cli.FormatSize(e.Size))
	case e.Previous != "":
		details = append(details, cli.ShortDigest(e.Previous))
	case e.To != "" && e.To != e.Repository:
		details = append(details, "to "+e.To)
	}

	if e.Restored {
		verb = "restored"
	}

	return verb, details
}

// describeFindings names the worst of the new findings, and the platform that has them.
func describeFindings(findings client.NewFindings) string {
	var worst []string
	for _, finding := range findings.Worst {
		details := finding.Severity
		if finding.NewlyFixable {
			details += ", now fixable"
		}
		worst = append(worst, fmt.Sprintf("%s (%s)", finding.ID, details))
	}

	count := 0
	for _, bySeverity := range findings.New {
		count += bySeverity
	}

	text := fmt.Sprintf("%s: %s", cli.Counted(count, "new finding"), strings.Join(worst, ", "))
	return strings.TrimSpace(findings.Platform + "  " + text)
}

// eventLine formats an event as one line of text.
func eventLine(e client.Event) string {
	verb, details := describeEvent(e)
	return fmt.Sprintf("%d  %s  %-9s  %-8s  %s", e.Sequence, cli.FormatTimeWithSeconds(e.Time),
		cli.UserName(e.By), verb, strings.TrimSpace(strings.Join(details, "  ")))
}
