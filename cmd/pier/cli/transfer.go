package cli

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/dustin/go-humanize"
	"github.com/spf13/cobra"

	"pier/images/transfer"
	"pier/internal/cafile"
	"pier/internal/textfile"
)

// EndEarly prints what is known about a transfer that has failed, and returns the cause. omissions points into result.
func (s *Session) EndEarly(result any, omissions *transfer.Omissions, cause error) error {
	omissions.Error = cause.Error()
	if err := s.Print(result, func(io.Writer) { PrintOmissions(s.Cmd.ErrOrStderr(), *omissions) }); err != nil {
		return errors.Join(cause, err)
	}
	return cause
}

// RegistryFlags holds the flags with which `pier import` and `pier export` reach another registry.
type RegistryFlags struct {
	user, passwordFile, caFile string
	helpers                    []string
}

// AddFlags adds the flags to a command. role is "source" or "destination".
func (f *RegistryFlags) AddFlags(cmd *cobra.Command, role string) {
	flags := cmd.Flags()
	flags.StringVar(&f.user, "user", "", "user name for the "+role+" registry")
	flags.StringVar(&f.passwordFile, "password-file", "",
		"file with the password or token of --user; - for standard input")
	flags.StringSliceVar(&f.helpers, "credential-helper", nil,
		"Docker credential helper for the "+role+" registry, as HOST=PROGRAM")
	flags.StringVar(&f.caFile, "ca", "", "file with the "+role+"'s CA certificate (PEM), in addition to the system's CAs")
}

// IsSet reports whether the user has given any of the flags.
func (f *RegistryFlags) IsSet() bool {
	return f.user != "" || f.passwordFile != "" || f.caFile != "" || len(f.helpers) > 0
}

// Load reads the files that the flags name, and sets the credentials and the CA in o.
func (f *RegistryFlags) Load(cmd *cobra.Command, o *transfer.OpenOptions) error {
	if (f.user == "") != (f.passwordFile == "") {
		return UsageError("use --user and --password-file together")
	}

	ca, err := cafile.ReadCA(f.caFile)
	if err != nil {
		return err
	}
	o.CA = ca

	password, err := ReadRegistryPassword(cmd, f.passwordFile)
	if err != nil {
		return err
	}

	o.User = f.user
	o.Password = password
	o.CredentialHelpers = f.helpers
	return nil
}

// PrintCopied says what a transfer into a registry has changed, including the overwritten tags, and what it left out.
func PrintCopied(w io.Writer, r transfer.Result, dryRun bool) {
	tags := []string{Outcome(Counted(r.Added, "tag"), "added", dryRun)}
	if r.Moved > 0 {
		tags = append(tags, Outcome(humanize.Comma(int64(r.Moved)), "moved", dryRun))
	}
	if r.Unchanged > 0 {
		tags = append(tags, humanize.Comma(int64(r.Unchanged))+" unchanged")
	}
	if r.Referrers > 0 {
		tags = append(tags, Outcome(Counted(r.Referrers, "referrer"), "added", dryRun))
	}

	fmt.Fprintf(w, "%s: %s; %s\n",
		Counted(r.Repositories, "repository"), strings.Join(tags, ", "), Outcome(FormatSize(r.Bytes), "copied", dryRun))
	for _, previous := range r.MovedTags {
		fmt.Fprintln(w, "  "+Outcome(previous, "replaced", dryRun))
	}
	if more := r.Moved - len(r.MovedTags); more > 0 {
		fmt.Fprintf(w, "  and %d more\n", more)
	}

	PrintOmissions(w, r.Omissions)
}

// Outcome returns a phrase such as "3 tags added", or "3 tags would be added" for a dry run.
func Outcome(subject, participle string, dryRun bool) string {
	if dryRun {
		return subject + " would be " + participle
	}
	return subject + " " + participle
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

// maxDigestsFile limits the size in bytes of the file of --digests. It is enough for about a million images.
const maxDigestsFile = 128 << 20

// ReadDigests reads the file of the --digests flag, if there is one. withoutHost removes the source's host from a
// reference.
func ReadDigests(path string, withoutHost func(string) (string, error)) ([]string, error) {
	if path == "" {
		return nil, nil
	}

	file, err := textfile.Read(path, maxDigestsFile)
	if err != nil {
		return nil, err
	}
	return parseDigests(file, withoutHost)
}

func parseDigests(file textfile.File, withoutHost func(string) (string, error)) ([]string, error) {
	var references []string
	for entry, err := range file.Entries() {
		if err != nil {
			return nil, UsageError("%w", err)
		}

		line, _, _ := strings.Cut(entry.Text, "#")
		for word := range strings.FieldsSeq(line) {
			reference, err := withoutHost(word)
			if _, isMistake := errors.AsType[*ExitError](err); err != nil && !isMistake {
				return nil, err
			}

			selection := transfer.Selection{Digests: []string{reference}}
			if err := cmp.Or(err, selection.Check()); err != nil {
				return nil, UsageError("%w", file.Errorf(entry.Line, "%w", err))
			}
			references = append(references, reference)
		}
	}

	return references, nil
}
