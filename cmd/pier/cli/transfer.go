package cli

import (
	"errors"
	"fmt"
	"io"
	"strings"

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
