package cli

import (
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"strings"

	"github.com/spf13/cobra"

	"pier/api/client"
	"pier/cmd/pier/datadir"
	"pier/internal/disk"
	"pier/internal/shell"
)

// Logins maps server URLs to the credentials that `pier auth login` has saved. They are stored in a file that only the
// user can read.
type Logins map[string]client.Login

// Save replaces the file of saved credentials with l. It fails if the user has no writable configuration directory.
func (l Logins) Save() error {
	path, err := loginsPath()
	if err != nil {
		return err
	}

	data, err := json.MarshalIndent(l, "", "  ")
	if err != nil {
		return err
	}

	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		return err
	}

	return disk.WriteSharedFile(path, func(f *os.File) error {
		_, err := f.Write(data)
		return err
	})
}

func loginsPath() (string, error) {
	dir, err := os.UserConfigDir()
	return filepath.Join(dir, "pier", "logins.json"), err
}

// readLogins returns the saved credentials, or an empty map if the user has never logged in.
func readLogins() (Logins, error) {
	path, err := loginsPath()
	if err != nil {
		return nil, err
	}

	unreadable := func(err error) error {
		return fmt.Errorf("read the saved credentials in %s: %w; delete the file and run `pier auth login` again", path, err)
	}

	data, err := os.ReadFile(path)
	if errors.Is(err, os.ErrNotExist) {
		return Logins{}, nil
	}
	if err != nil {
		return nil, unreadable(err)
	}

	saved := Logins{}
	if err := json.Unmarshal(data, &saved); err != nil {
		return nil, unreadable(err)
	}

	return saved, nil
}

// SavedLogin returns the saved credentials for the selected server, or an error if the user isn't logged in there.
func (s *Session) SavedLogin() (client.Login, error) {
	if err := s.RequireServer(); err != nil {
		return client.Login{}, err
	}

	login, ok := s.Logins[s.Server]
	if !ok {
		message := "not logged in to " + s.Server + "; run `pier auth login`"
		return client.Login{}, &client.Error{Status: http.StatusUnauthorized, Code: "UNAUTHORIZED", Message: message}
	}

	return login, nil
}

// lastServerPath returns the path of the file that stores the server URL of the most recent `pier auth login`.
func lastServerPath() (string, error) {
	path, err := loginsPath()
	return filepath.Join(filepath.Dir(path), "server"), err
}

// SaveLastServer records the server that later commands talk to by default.
func SaveLastServer(server string) error {
	path, err := lastServerPath()
	if err != nil {
		return err
	}
	return disk.WriteSharedFile(path, func(f *os.File) error {
		_, err := f.WriteString(server)
		return err
	})
}

// lastServer returns the server URL of the most recent `pier auth login`. It returns "" if the user has never logged
// in, or has since logged out of that server.
func lastServer() string {
	path, err := lastServerPath()
	if err != nil {
		return ""
	}

	// The file doesn't exist before the first login, which leaves the URL empty.
	data, _ := os.ReadFile(path)
	server := string(data)

	saved, err := readLogins()
	if err != nil {
		return server // The command reports the error when it loads the credentials for this server.
	}
	if _, isLoggedIn := saved[server]; !isLoggedIn {
		return ""
	}

	return server
}

// usesLastLogin reports whether a command that has neither --server nor --data-dir should talk to the server of the
// most recent login. A node in ./data takes precedence, even if it is stopped, but the installed service doesn't.
// Commands that act on "this node", such as `pier cluster leave`, never contact another machine unless the user names
// it.
func (s *Session) usesLastLogin() bool {
	if s.isClient {
		return true
	}

	switch s.Cmd.CommandPath() {
	case "pier auth login", "pier auth logout", "pier auth token print":
		return true
	case "pier health", "pier cluster join", "pier cluster leave":
		return false
	}

	_, err := os.Lstat(datadir.Socket(s.DataDir))
	hasLocalNode := !os.IsNotExist(err) || disk.DataMark.IsIn(s.DataDir)
	userChoseNode := os.Getenv("PIER_DATA_DIR") != "" || s.Cmd.Flags().Changed("server")

	return !hasLocalNode && !userChoseNode
}

// explainLastLogin wraps a command whose registry was chosen by the most recent login. A dry run names that registry.
// If the login fails on a node's machine, the error says how to do without it, because the password may be forgotten.
func (s *Session) explainLastLogin(runCommand RunFunc) RunFunc {
	return func(cmd *cobra.Command, args []string) error {
		if s.DryRun {
			s.printRegistry()
		}

		err := runCommand(cmd, args)
		dir := ResolveDataDir(cmd, s.DataDir)

		needsLogin := strings.HasPrefix(cmd.CommandPath(), "pier auth ")
		if needsLogin || !isLockedOut(err) || !disk.DataMark.IsIn(dir) {
			return err
		}

		return fmt.Errorf("%w\nthe command used your login to %s; to use this machine's node without a login, "+
			"add --data-dir %s", err, s.Server, shell.Quote(dir))
	}
}

// isLockedOut reports whether a server has refused the credentials, or can't be reached or trusted.
func isLockedOut(err error) bool {
	if refusal, ok := errors.AsType[*client.Error](err); ok {
		return refusal.Status == http.StatusUnauthorized || refusal.Status == http.StatusForbidden
	}

	_, isUnreachable := errors.AsType[*net.OpError](err)
	_, isUntrusted := errors.AsType[*tls.CertificateVerificationError](err)
	return isUnreachable || isUntrusted
}

// InstalledPath returns the file from which the pier command itself reads the CA certificate of a registry.
func InstalledPath(address string) string {
	return "/etc/pier/certs.d/" + address + "/ca.crt"
}

// InstalledCA returns the CA certificate that `pier setup` has installed for a server, or "" if there is none.
func InstalledCA(server string) string {
	u, err := url.Parse(server)
	if err != nil || u.Scheme != "https" {
		return ""
	}

	address := u.Host
	if u.Port() == "" {
		address = net.JoinHostPort(u.Hostname(), "443")
	}

	// The file is optional. Without it, the client relies on the system's CAs.
	data, _ := os.ReadFile(InstalledPath(address))
	return string(data)
}
