package client

import "regexp"

var registryHost = regexp.MustCompile(`^([A-Za-z0-9][\w.-]*|\[[0-9a-fA-F:.]+\])(:[0-9]+)?$`)

// IsRegistryHost reports whether text is a host with an optional port. Such a text is safe to use in a file path, and
// inside a quoted string in TOML, YAML or a shell command.
func IsRegistryHost(text string) bool { return registryHost.MatchString(text) }
