package cli

import (
	"errors"
	"fmt"
	"io"
	"os"
	"strings"

	"github.com/dustin/go-humanize"
	"github.com/spf13/cobra"

	"pier/images/transfer"
)

// EndEarly prints what is known about a transfer that has failed, and returns the cause. omissions points into result.
func (s *Session) EndEarly(result any, omissions *transfer.Omissions, cause error) error {
	omissions.Error = cause.Error()
	if err := s.Print(result, func(io.Writer) { PrintOmissions(s.Cmd.ErrOrStderr(), *omissions) }); err != nil {
		return errors.Join(cause, err)
	}
	return cause
}

// PrintOmissions lists what a transfer has left out, with the reason for each item.
func PrintOmissions(w io.Writer, r transfer.Omissions) {
	if r.Failed > 0 {
		fmt.Fprintf(w, "%d could not be copied:\n", r.Failed)
	}

	singleLine := strings.NewReplacer("\n", " ", "\t", " ")
	for _, failure := range r.Failures {
		fmt.Fprintln(w, singleLine.Replace("  "+failure.Image+": "+failure.Reason))
	}

	if more := r.Failed - len(r.Failures); more > 0 {
		fmt.Fprintf(w, "  and %d more\n", more)
	}

	for _, note := range r.Notes {
		text := strings.TrimPrefix(note.Image+": "+note.Text, ": ")
		fmt.Fprintln(w, "note:", singleLine.Replace(text))
	}
	if r.MoreNotes > 0 {
		fmt.Fprintf(w, "and %s\n", Counted(r.MoreNotes, "more note"))
	}
}

// CopyProgress returns a callback that shows the progress of an import or export on the bar.
func CopyProgress(bar *Progress) func(transfer.Result) {
	return func(r transfer.Result) {
		text := fmt.Sprintf("%s of %s, %s",
			humanize.Comma(int64(r.Done)), Counted(r.Images, "image"), FormatSize(r.Bytes))
		bar.Update(int64(r.Fraction()*1000), 1000, text)
	}
}

// AddDigestsFlag adds the --digests flag, whose file ReadDigests reads.
func AddDigestsFlag(cmd *cobra.Command, file *string) {
	cmd.Flags().StringVar(file, "digests", "", "file with further images to copy, one REPOSITORY@DIGEST on each line")
}

// ReadDigests reads the file of the --digests flag, if there is one. The references may begin with the source's host.
func ReadDigests(file, source string) ([]string, error) {
	if file == "" {
		return nil, nil
	}

	text, err := os.ReadFile(file)
	if err != nil {
		return nil, err
	}

	var host string
	if transfer.IsRegistry(source) {
		host = strings.TrimPrefix(strings.TrimPrefix(source, "https://"), "http://")
		host = strings.TrimSuffix(host, "/") + "/"
	}

	var selection transfer.Selection
	for line := range strings.Lines(string(text)) {
		line, _, _ = strings.Cut(line, "#")
		for reference := range strings.FieldsSeq(line) {
			selection.Digests = append(selection.Digests, strings.TrimPrefix(reference, host))
		}
	}

	if err := selection.Check(); err != nil {
		return nil, UsageError("%s: %w", file, err)
	}
	return selection.Digests, nil
}
