package mirror

import (
	"errors"
	"fmt"

	"pier/fsm"
)

var (
	// ErrUnknown says that no upstream has the name.
	ErrUnknown = errors.New("no such upstream; `pier upstream ls` lists them")
	// ErrNotWaiting says that a tag has no move that waits.
	ErrNotWaiting = errors.New("this tag has no waiting move; `pier upstream ls NAME` lists them")
)

// ReadOnlyError refuses a push to a repository that comes from an upstream.
type ReadOnlyError struct {
	Repo fsm.Repo
	Home string // see Copy.Home
}

func (e *ReadOnlyError) Error() string {
	if string(e.Repo) == e.Home {
		return fmt.Sprintf("%s is a copy from an upstream, and takes no pushes; use another name", e.Repo)
	}
	return fmt.Sprintf("%s is a copy of %s; push there, or use another name", e.Repo, e.Home)
}
