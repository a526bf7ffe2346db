package model

import "errors"

// ErrUntaggedWithheld means that a registry would list untagged images, but only for a user with more permissions.
var ErrUntaggedWithheld = errors.New("listing untagged images needs the push permission at the source")
