package main

import (
	"os"
	"path/filepath"

	"github.com/spf13/cobra"

	"pier/cmd/pier/datadir"
	"pier/internal/disk"
)

// lastServerPath returns the file with the URL of the last `pier login`.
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

// lastServer returns the server of the last `pier login`. It returns "" if there was none, and after its logout.
func lastServer() string {
	path, err := lastServerPath()
	if err != nil {
		return ""
	}
	server, _ := os.ReadFile(path) // empty without the file
	if all, err := readLogins(); err == nil {
		if _, ok := all[string(server)]; !ok {
			return ""
		}
	}
	return string(server)
}

// usesLastLogin reports whether a command without --server and --data-dir talks to the server of the last login. A node
// on this machine comes first, also a stopped one. Commands about "this node" never go to another machine unless the
// user names it.
func (o *controlOptions) usesLastLogin(cmd *cobra.Command) bool {
	switch cmd.CommandPath() {
	case "pier login", "pier logout", "pier token":
		return true
	case "pier health", "pier cluster join", "pier cluster leave":
		return false
	}
	_, err := os.Lstat(datadir.Socket(o.dataDir))
	return os.IsNotExist(err) && !disk.DataMark.IsIn(o.dataDir) && os.Getenv("PIER_DATA_DIR") == "" &&
		!cmd.Flags().Changed("server")
}
