package main

import (
	"net"
	"net/url"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"pier/api/client"
)

// placeholder returns the word that stands for argument i in the command's usage line, such as REPOSITORY, or "" if the
// command takes no such argument. Shell completion and removeHosts recognize arguments by these words, so a new command
// gets both features from its usage line.
func placeholder(cmd *cobra.Command, i int) string {
	words := strings.Fields(cmd.Use)[1:]
	if len(words) == 0 {
		return ""
	}

	lastRepeats := strings.Contains(cmd.Use, "...") || strings.Contains(cmd.Use, "…")
	if i >= len(words) && !lastRepeats {
		return ""
	}

	return strings.Trim(words[min(i, len(words)-1)], "[].…")
}

// removeHosts strips the registry's host from the arguments and flags that name repositories, so that users can paste
// full image names. It modifies args in place, and cobra then passes the same slice to the command.
func (s *controlOptions) removeHosts(args []string) error {
	for i := range args {
		switch kind := placeholder(s.cmd, i); kind {
		case "REPOSITORY", "REPOSITORY:TAG", "IMAGE", "PATTERN", "NEW-NAME":
			name, err := s.withoutHost(args[i])
			if err != nil {
				return err
			}

			// The admin API reads an empty name as "all repositories", so an unset shell variable must not produce one.
			if kind != "PATTERN" && (name == "" || strings.HasPrefix(name, ":")) {
				return usageError("the argument %q has no repository name; check that your shell variables are set", args[i])
			}
			args[i] = name
		}
	}

	for _, name := range []string{"repository", "as"} {
		flag := s.cmd.Flags().Lookup(name)
		if flag == nil || !flag.Changed {
			continue
		}

		if err := s.removeHostsFromFlag(flag); err != nil {
			return err
		}
	}

	return nil
}

// removeHostsFromFlag strips the registry's host from a flag whose value is a name or a list of names.
func (s *controlOptions) removeHostsFromFlag(flag *pflag.Flag) error {
	list, isList := flag.Value.(pflag.SliceValue)
	if !isList {
		name, err := s.withoutHost(flag.Value.String())
		if err != nil {
			return err
		}

		return flag.Value.Set(name)
	}

	names := list.GetSlice()
	for i := range names {
		name, err := s.withoutHost(names[i])
		if err != nil {
			return err
		}
		names[i] = name
	}

	return list.Replace(names)
}

// withoutHost strips this registry's host from an image or repository name. It returns an error if the name clearly
// belongs to another registry, because the command would otherwise act on the wrong registry.
func (s *controlOptions) withoutHost(name string) (string, error) {
	_, address, isURL := strings.Cut(name, "://")
	if !isURL {
		address = name
	}

	host, path, hasPath := strings.Cut(address, "/")
	mayBeHost := isURL || looksLikeHost(host)
	if !hasPath || !mayBeHost {
		return name, nil
	}

	isOwn, err := s.isOwnHost(host)
	if err != nil {
		return "", err
	}
	if isOwn {
		return path, nil
	}

	// Without a scheme or a port, a first segment such as docker.io may be part of the repository's name.
	if !isURL && !strings.Contains(host, ":") {
		return name, nil
	}

	return "", usageError("%s is not a known name of this registry; leave it out, or set --server to its URL", host)
}

// isOwnHost reports whether a host, which may include a port, is a name of the registry that the command talks to.
func (s *controlOptions) isOwnHost(host string) (bool, error) {
	_, server, isURL := strings.Cut(s.server, "://")
	if !isURL {
		server = s.server
	}

	if strings.EqualFold(hostName(host), hostName(server)) {
		return true, nil
	}

	// Even a remote node would claim the name localhost, so a loopback address counts only if the node is local.
	if isLoopback(host) {
		return server == "" || isLoopback(server), nil
	}

	return callAPI(s, client.IsOwnHost, client.HostRequest{Host: host})
}

// looksLikeHost tells a host from other names by the same rule as Docker.
func looksLikeHost(text string) bool {
	return strings.ContainsAny(text, ".:") || text == "localhost"
}

// hostName returns an address without its port.
func hostName(address string) string {
	return (&url.URL{Host: address}).Hostname()
}

func isLoopback(address string) bool {
	host := hostName(address)
	return host == "localhost" || net.ParseIP(host).IsLoopback()
}

// optionalArg returns the argument of a command that takes at most one, or "" if the user has left it out.
func optionalArg(args []string) string {
	if len(args) == 0 {
		return ""
	}

	return args[0]
}

// ifChanged returns a pointer to value if the flag was given on the command line. Otherwise it returns nil, which tells
// the admin API to leave the setting unchanged.
func ifChanged[T any](cmd *cobra.Command, flag string, value T) *T {
	if cmd.Flags().Changed(flag) {
		return &value
	}
	return nil
}

// isOn reports whether a boolean flag of the command is set.
func isOn(cmd *cobra.Command, flag string) bool { return cmd.Flag(flag).Value.String() == "true" }
