package cli

import (
	"net"
	"net/url"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"pier/api/client"
	"pier/internal/oci"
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

// namesRepository reports whether an argument with the given placeholder begins with the name of a repository.
func namesRepository(kind string) bool {
	return slices.Contains([]string{"REPOSITORY", "REPOSITORY:TAG", "IMAGE", "PATTERN", "NEW-NAME"}, kind)
}

// removeHosts strips the registry's host from the arguments and flags that name repositories, so that users can paste
// full image names. It modifies args in place, and cobra then passes the same slice to the command.
func (s *Session) removeHosts(args []string) error {
	for i := range args {
		if !namesRepository(placeholder(s.Cmd, i)) {
			continue
		}

		name, err := s.WithoutHost(args[i])
		if err != nil {
			return err
		}

		// The admin API reads an empty name as "all repositories", so an unset shell variable must not produce one.
		if name == "" || strings.HasPrefix(name, ":") {
			return UsageError("the argument %q has no repository name; %s", args[i], checkVariables)
		}
		args[i] = name
	}

	for _, name := range []string{"repository", "as"} {
		flag := s.Cmd.Flags().Lookup(name)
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
func (s *Session) removeHostsFromFlag(flag *pflag.Flag) error {
	list, isList := flag.Value.(pflag.SliceValue)
	if !isList {
		name, err := s.WithoutHost(flag.Value.String())
		if err != nil {
			return err
		}

		return flag.Value.Set(name)
	}

	names := list.GetSlice()
	for i := range names {
		name, err := s.WithoutHost(names[i])
		if err != nil {
			return err
		}
		names[i] = name
	}

	return list.Replace(names)
}

// WithoutHost strips this registry's host from an image or repository name. It returns an error if the name clearly
// belongs to another registry, because the command would otherwise act on the wrong registry.
func (s *Session) WithoutHost(name string) (string, error) {
	ref := oci.SplitReference(name)
	if ref.Host == "" {
		return name, nil
	}

	isOwn, err := s.checkHost(ref.Host)
	if err != nil {
		return "", err
	}

	local, ok := ref.Local(isOwn)
	if !ok {
		return "", UsageError("%s is not a known name of this registry; leave it out, or set --server to its URL", ref.Host)
	}

	// The rest of the text stays as it is, so that the caller still notices an empty tag or digest.
	return local.Path + strings.TrimPrefix(name, ref.Name()), nil
}

// checkHost is like IsOwnHost, but also checks the port. It asks about each host only once, because a file can name a
// host thousands of times.
func (s *Session) checkHost(host string) (bool, error) {
	if isOwn, ok := s.checkedHosts[host]; ok {
		return isOwn, nil
	}

	isOwn, err := s.IsOwnHost(host)
	if err != nil {
		return false, err
	}
	if isOwn {
		s.warnAboutPort(host)
	}

	s.checkedHosts[host] = isOwn
	return isOwn, nil
}

// warnAboutPort warns if one of the registry's names comes with a port that the registry doesn't know. That may be a
// proxy or a port that Docker publishes, but also a second registry on the same machine.
func (s *Session) warnAboutPort(host string) {
	port := portOf(host)
	if port == "" || port == portOf(withoutScheme(s.Server)) {
		return
	}

	if isOwn, err := s.Call(client.IsOwnPort, client.HostRequest{Host: host}); err != nil || !isOwn {
		s.Warn(host + " is taken for this registry, although the port is unknown to it; " +
			"if that is another registry, set --server to its URL")
	}
}

func portOf(address string) string {
	return (&url.URL{Host: address}).Port()
}

// IsOwnHost reports whether a host is a name of the registry that the command talks to. It ignores the host's port.
func (s *Session) IsOwnHost(host string) (bool, error) {
	server := withoutScheme(s.Server)
	if strings.EqualFold(HostName(host), HostName(server)) {
		return true, nil
	}

	// Even a remote node would claim the name localhost, so a loopback address counts only if the node is local.
	if IsLoopback(host) {
		return server == "" || IsLoopback(server), nil
	}

	return s.Call(client.IsOwnHost, client.HostRequest{Host: host})
}

func withoutScheme(text string) string {
	if _, address, isURL := strings.Cut(text, "://"); isURL {
		return address
	}
	return text
}

// HostName returns an address without its port.
func HostName(address string) string {
	return (&url.URL{Host: address}).Hostname()
}

// IsLoopback reports whether an address, which may have a port, is localhost or a loopback IP address.
func IsLoopback(address string) bool {
	host := HostName(address)
	return host == "localhost" || net.ParseIP(host).IsLoopback()
}

// OptionalArg returns the argument of a command that takes at most one, or "" if the user has left it out.
func OptionalArg(args []string) string {
	if len(args) == 0 {
		return ""
	}

	return args[0]
}

// IfChanged returns a pointer to value if the flag was given on the command line. Otherwise it returns nil, which tells
// the admin API to leave the setting unchanged.
func IfChanged[T any](cmd *cobra.Command, flag string, value T) *T {
	if cmd.Flags().Changed(flag) {
		return &value
	}
	return nil
}

// IsOn reports whether a boolean flag of the command is set.
func IsOn(cmd *cobra.Command, flag string) bool { return cmd.Flag(flag).Value.String() == "true" }
