package user

import (
	"errors"
	"fmt"
	"net/http"
	"strings"

	"github.com/spf13/cobra"

	"pier/api/client"
	"pier/cmd/pier/cli"
	"pier/internal/textfile"
)

func newImport(s *cli.Session) *cobra.Command {
	var file string
	var groups []string

	cmd := &cobra.Command{
		Use:     "import --htpasswd FILE",
		Short:   "Add the users of an htpasswd file (bcrypt)",
		Example: "  pier user import --htpasswd /etc/registry/htpasswd --group dev",
		Args:    cobra.NoArgs,
		RunE: func(*cobra.Command, []string) error {
			return importUsers(s, file, groups)
		},
	}
	cmd.Flags().StringVar(&file, "htpasswd", "", "`FILE` with lines of NAME:HASH, as written by htpasswd -B")
	cmd.Flags().StringSliceVar(&groups, "group", nil, "group to add all imported users to; repeatable")

	return cmd
}

// importOutput is the JSON of `pier user import`.
type importOutput struct {
	Added int `json:"added"`
}

// maxHtpasswdSize is the maximum size of an htpasswd file, in bytes.
const maxHtpasswdSize = 64 << 20

// importUsers adds the users in an htpasswd file. It continues after an invalid line, and returns the errors of all
// such lines at the end. Any other error, such as an unreachable node, ends the import.
func importUsers(s *cli.Session, path string, groups []string) error {
	if path == "" {
		return cli.UsageError("add --htpasswd with the file to import")
	}

	file, err := textfile.ReadArgument(path, s.Cmd.InOrStdin(), maxHtpasswdSize)
	if err != nil {
		return err
	}

	// A file in the wrong encoding must add no user at all.
	var entries []textfile.Entry
	for entry, err := range file.Entries() {
		if err != nil {
			return err
		}
		entries = append(entries, entry)
	}

	var failed []error
	added := 0
	for _, entry := range entries {
		err := importUser(s, entry.Text, groups)
		if err == nil {
			added++
			continue
		}

		if !isBadEntry(err) {
			failed = append(failed, fmt.Errorf("the import stopped at line %d: %w", entry.Line, err))
			break
		}
		failed = append(failed, file.Errorf(entry.Line, "%w", err))
	}

	if err := s.Show(importOutput{Added: added}, "added %s", cli.Counted(added, "user")); err != nil {
		return err
	}

	return errors.Join(failed...)
}

var errNotHtpasswd = errors.New("not an htpasswd entry; want NAME:HASH")

// isBadEntry reports whether an error from importUser concerns only that line, so that the next line may succeed.
func isBadEntry(err error) bool {
	if refusal, ok := errors.AsType[*client.Error](err); ok {
		return refusal.Status == http.StatusBadRequest || refusal.Status == http.StatusConflict
	}

	return errors.Is(err, errNotHtpasswd)
}

// importUser adds the user in one line of an htpasswd file.
func importUser(s *cli.Session, line string, groups []string) error {
	name, hash, ok := strings.Cut(line, ":")
	if !ok {
		return errNotHtpasswd
	}

	hash, _, _ = strings.Cut(hash, ":") // nginx allows a comment as the third field.

	request := client.UserRequest{Name: name, Hash: hash, Groups: groups}
	if _, err := s.Call(client.AddUser, request); err != nil {
		return fmt.Errorf("%.40q: %w", name, err)
	}

	return nil
}
