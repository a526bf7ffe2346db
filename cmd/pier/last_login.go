package main

import (
	"os"
	"path/filepath"

	"github.com/spf13/cobra"

	"pier/cmd/pier/datadir"
	"pier/internal/disk"
)

// lastServerPath returns the path of the file that stores the server URL of the most recent `pier login`.
func lastServerPath() (string, error) {
	path, err := loginsPath()
	return filepath.Join(filepath.Dir(path), "server"), err
}

func saveLastServer(server string) error {
	path, err := lastServerPath()
	if err != nil {
		return err
	}
	return disk.WriteSharedFile(path, func(f *os.File) error {
		_, err := f.WriteString(server)
		return err
	})
}

// lastServer returns the server URL of the most recent `pier login`. It returns "" if the user has never logged in, or
// has since logged out of that server.
func lastServer() string {
	path, err := lastServerPath()
	if err != nil {
		return ""
	}

	// The file doesn't exist before the first login, which leaves the URL empty.
	data, _ := os.ReadFile(path)
	server := savedURL(string(data))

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
// most recent login. A node on this machine takes precedence, even if it is stopped. Commands that act on "this node",
// such as `pier cluster leave`, never contact another machine unless the user names it.
func (o *controlOptions) usesLastLogin(cmd *cobra.Command) bool {
	switch cmd.CommandPath() {
	case "pier login", "pier logout", "pier token":
		return true
	case "pier health", "pier cluster join", "pier cluster leave":
		return false
	}

	_, err := os.Lstat(datadir.Socket(o.dataDir))
	hasLocalNode := !os.IsNotExist(err) || disk.DataMark.IsIn(o.dataDir)
	userChoseNode := os.Getenv("PIER_DATA_DIR") != "" || cmd.Flags().Changed("server")

	return !hasLocalNode && !userChoseNode
}
