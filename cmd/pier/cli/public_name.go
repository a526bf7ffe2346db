package cli

import (
	"cmp"
	"os"
	"strings"

	"github.com/spf13/cobra"

	"pier/api/client"
	"pier/internal/oci"
)

// PrepareAsClient is like prepare, for a command that must reach the registry in the same way as Docker: over the
// network, and never through a local node. The image may begin with the registry's host, which is then removed.
func (s *Session) PrepareAsClient(cmd *cobra.Command, image string) (Image, error) {
	if cmd.Flags().Changed("data-dir") {
		return Image{}, UsageError("--image checks the way over the network; use --server instead of --data-dir")
	}
	s.isClient = true

	host, path := cutHost(image)
	if s.Server == "" && s.namesServer(host) {
		s.Server = host
	}
	if err := s.prepare(cmd, nil); err != nil {
		return Image{}, err
	}

	switch {
	case s.Server == "" && host != "":
		return Image{}, UsageError("if %s is the registry, write https://%s; without that, it could be the prefix of a "+
			"mirrored repository, and must not get your credentials", host, image)
	case s.Server == "":
		return Image{}, UsageError("name the registry as its clients do, in --server, PIER_SERVER or the image's name")
	case host == "":
		return ParseImage(image), nil
	case withoutDefaultPort(host) == withoutDefaultPort(s.Server):
		return ParseImage(path), nil
	case strings.Contains(host, ":"):
		return Image{}, UsageError("the image is on %s, but the server is %s; name only one of them", host, s.Server)
	default:
		return ParseImage(image), nil // A first segment such as docker.io is part of the repository's name.
	}
}

// cutHost splits an image's name after a first segment that looks like a host. The host keeps its scheme, if any.
func cutHost(image string) (host, path string) {
	ref := oci.SplitReference(image)
	if ref.Host == "" {
		return "", image
	}

	host = strings.TrimSuffix(ref.Name(), "/"+ref.Path)
	return host, strings.TrimPrefix(image, host+"/")
}

// namesServer reports whether the host in an image's name is the registry to talk to. Without a port or a scheme, it
// may instead be the prefix of a mirrored repository, whose upstream must not get PIER_TOKEN.
func (s *Session) namesServer(host string) bool {
	if host == "" {
		return false
	}

	saved, _ := readLogins() // prepare reports the error.
	_, hasLogin := saved["https://"+host]
	hasOtherCredentials := cmp.Or(lastServer(), os.Getenv("PIER_TOKEN")) != ""

	return strings.Contains(host, ":") || hasLogin || !hasOtherCredentials
}

// withoutDefaultPort reduces a host or a server's URL to the form in which an image's name has it.
func withoutDefaultPort(server string) string {
	server = strings.TrimPrefix(strings.TrimPrefix(strings.ToLower(server), "https://"), "http://")
	return strings.TrimSuffix(server, ":443")
}

// ClientLogin returns the credentials for the selected server, with the CA that `pier setup` has installed for all
// clients on this machine. It leaves out a CA that only the saved login trusts, because no other client knows that CA.
func (s *Session) ClientLogin() client.Login {
	login := s.login()
	login.CA = InstalledCA(s.Server)
	return login
}
