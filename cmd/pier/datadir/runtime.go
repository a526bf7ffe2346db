package datadir

// A node with a virtual IP address keeps these files in its runtime directory, for keepalived's checks. They are not in
// the data directory, because they change every second.
const (
	PullsMark  = "serves-pulls"
	PushesMark = "accepts-pushes"
)

// RuntimeDir returns the runtime directory of the node with the given name. ofService is the directory that systemd
// provides, or "" if there is none.
func RuntimeDir(ofService, name string) string {
	if ofService != "" {
		return ofService
	}
	return "/run/pier-" + name
}
