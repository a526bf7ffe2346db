package main

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"os"
	"os/exec"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"pier/api/client"
	"pier/internal/disk"
	"pier/internal/wait"
)

// eventFilterFlags select events.
type eventFilterFlags struct{ repositories, tags, types []string }

func (e *eventFilterFlags) add(cmd *cobra.Command, defaultTypes string) {
	f := cmd.Flags()
	f.StringSliceVar(&e.repositories, "repository", nil, "only these repositories, such as 'team/**'")
	f.StringSliceVar(&e.tags, "tag", nil, "only these tags, such as 'v*'")
	f.StringSliceVar(&e.types, "type", nil, "types of events, such as tag.deleted, or all (default "+defaultTypes+")")
	completeFlag(cmd, "type", append([]string{"all"}, client.EventTypes...)...)
}

// eventsOptions are the flags of `pier events`, and its position.
type eventsOptions struct {
	controlOptions
	filter             eventFilterFlags
	request            client.EventsRequest
	follow, saved      bool // saved: this run has saved request.After
	cursorFile, script string
}

func newEvents() *cobra.Command {
	o := &eventsOptions{}
	cmd := &cobra.Command{
		Use: "events", Short: "List or follow the changes of tags and repositories", Args: cobra.NoArgs,
		Long: "The cluster keeps the last 100,000 events. You see those of the repositories that you may pull.\n" +
			"--follow begins now, unless --since, --after or the file of --cursor says otherwise.\n\n" +
			"--exec runs a shell command for each event, one at a time. It gets the event as JSON on standard\n" +
			"input, and as PIER_EVENT_ID, _TYPE, _REPOSITORY, _TAG, _DIGEST, _PREVIOUS, _SUBJECT, _TO and _BY.\n" +
			"The command is repeated until its exit code is 0. Only then is the cursor saved.",
		Example: "  pier events --since 2h --repository 'team/**'\n" +
			"  pier events --follow --repository team/app --cursor deploy.cursor --exec ./deploy.sh",
		RunE: func(cmd *cobra.Command, _ []string) error {
			err := o.run(cmd)
			if o.follow && cmd.Context().Err() != nil { // the usual way to end it
				return nil
			}
			if refusal, ok := errors.AsType[*client.Error](err); ok && refusal.Status == http.StatusGone {
				return fmt.Errorf("%w; name that with --after, or begin again with --after now", err)
			}
			return err
		},
	}
	o.addFlags(cmd)
	o.filter.add(cmd, "all, and image.pushed with --exec")
	f := cmd.Flags()
	f.BoolVarP(&o.follow, "follow", "f", false, "wait for new events, also while the node restarts")
	f.StringVar(&o.request.Since, "since", "", "begin with the events of this last time, such as 2h or 3d")
	f.StringVar(&o.request.After, "after", "", "begin after the event with this number or ID, or now")
	f.StringVar(&o.cursorFile, "cursor", "", "file that remembers the last event, for the next run")
	f.StringVar(&o.script, "exec", "", "shell command to run for each event")
	cmd.MarkFlagsMutuallyExclusive("since", "after")
	return cmd
}

// prepareRequest completes the request. A command begins now by default, so that it isn't run for all of the past.
func (o *eventsOptions) prepareRequest() error {
	r := &o.request
	r.Repositories, r.Tags = strings.Join(o.filter.repositories, " "), strings.Join(o.filter.tags, " ")
	if r.Types = strings.Join(o.filter.types, " "); r.Types == "" && o.script != "" {
		r.Types = "image.pushed"
	}
	if o.cursorFile != "" && r.After == "" {
		saved, err := os.ReadFile(o.cursorFile)
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
		r.After = strings.TrimSpace(string(saved))
	}
	if r.After+r.Since == "" && (o.follow || o.script != "") {
		r.After = client.CursorNow
	}
	return nil
}

func (o *eventsOptions) run(cmd *cobra.Command) error {
	if err := o.prepareRequest(); err != nil {
		return err
	}
	for page, err := range pages(cmd, &o.controlOptions, client.ListEvents, o.request, nextEvents) {
		if err != nil {
			return err
		}
		for _, e := range append(page.Events, client.Event{ID: page.Next}) {
			if err := o.handle(cmd, e); err != nil {
				return err
			}
		}
	}
	if !o.follow {
		return nil
	}
	return o.stream(cmd)
}

// stream handles new events. It connects again when a stream ends, unless the node refuses the request.
func (o *eventsOptions) stream(cmd *cobra.Command) error {
	c, last := o.client(), ""
	for {
		var own error
		err := c.StreamEvents(cmd.Context(), o.request, func(e client.Event) error {
			own, last = o.handle(cmd, e), ""
			return own
		})
		refusal, _ := errors.AsType[*client.Error](err)
		if own != nil || refusal != nil && refusal.Status/100 == 4 && refusal.Status != http.StatusTooManyRequests {
			return err
		}
		if err != nil && err.Error() != last && cmd.Context().Err() == nil {
			last = err.Error()
			fmt.Fprintf(cmd.ErrOrStderr(), "warning: %v; trying again\n", err)
		}
		if err := wait.Sleep(cmd.Context(), time.Second); err != nil {
			return err
		}
	}
}

// handle prints an event, runs the command, and saves the cursor. An event without a type only moves the cursor.
func (o *eventsOptions) handle(cmd *cobra.Command, e client.Event) error {
	if e.Type != "" {
		data, _ := json.Marshal(e) // strings, numbers and a time
		line := eventLine(e)
		if o.format == "json" {
			line = string(data)
		}
		if _, err := fmt.Fprintln(cmd.OutOrStdout(), line); err != nil {
			return err
		}
		if err := o.execute(cmd, e, append(data, '\n')); err != nil {
			return err
		}
	}
	if o.request.After == e.ID && o.saved {
		return nil
	}
	if o.request.After, o.saved = e.ID, true; o.cursorFile == "" {
		return nil
	}
	return disk.WriteFile(o.cursorFile, func(f *os.File) error {
		_, err := fmt.Fprintln(f, e.ID)
		return err
	})
}

// execute runs the command until it succeeds.
func (o *eventsOptions) execute(cmd *cobra.Command, e client.Event, input []byte) error {
	if o.script == "" {
		return nil
	}
	env := os.Environ()
	for name, value := range map[string]string{
		"ID": e.ID, "TYPE": e.Type, "REPOSITORY": e.Repository, "TAG": e.Tag, "DIGEST": e.Digest, "PREVIOUS": e.Previous,
		"SUBJECT": e.Subject, "TO": e.To, "BY": e.By,
	} {
		env = append(env, "PIER_EVENT_"+name+"="+value)
	}
	return wait.Backoff(cmd.Context(), time.Second, 5*time.Minute, func() bool {
		script := exec.CommandContext(cmd.Context(), "sh", "-c", o.script)
		script.Env, script.Stdin = env, bytes.NewReader(input)
		script.Stdout, script.Stderr, script.WaitDelay = cmd.OutOrStdout(), cmd.ErrOrStderr(), time.Second
		err := script.Run()
		if done := err == nil || errors.Is(err, exec.ErrWaitDelay); done || cmd.Context().Err() != nil {
			return done
		}
		fmt.Fprintf(cmd.ErrOrStderr(), "warning: the command for event %d failed: %v; trying again\n", e.Sequence, err)
		return false
	})
}

func eventLine(e client.Event) string {
	_, verb, _ := strings.Cut(e.Type, ".")
	what := []string{e.Repository}
	if e.Tag != "" {
		what[0] += ":" + e.Tag
	}
	switch {
	case e.Subject != "":
		verb, what = "attached", append(what, shortDigest(e.Digest), "to "+shortDigest(e.Subject), e.ArtifactType)
	case e.Digest != "":
		what = append(what, shortDigest(e.Digest), size(e.Size))
	case e.Previous != "":
		what = append(what, shortDigest(e.Previous))
	case e.To != "" && e.To != e.Repository:
		what = append(what, "to "+e.To)
	}
	return fmt.Sprintf("%d  %s  %-9s  %-8s  %s", e.Sequence, e.Time.Local().Format(time.DateTime),
		cmp.Or(e.By, "anonymous"), verb, strings.TrimSpace(strings.Join(what, "  ")))
}
