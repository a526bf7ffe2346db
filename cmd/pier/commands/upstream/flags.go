package upstream

import (
	"fmt"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"pier/api/client"
	"pier/cmd/pier/cli"
	"pier/internal/cafile"
	"pier/internal/shell"
)

// upstreamFlags holds the flags of `pier upstream add` and `pier upstream set`. Most flags need no field here, because
// the request method looks them up by the names in client.UpstreamSettingNames.
type upstreamFlags struct {
	passwordFile string
}

func (u *upstreamFlags) add(cmd *cobra.Command) {
	flags := cmd.Flags()
	flags.SortFlags = false

	flags.String("user", "", "user name for the upstream registry")
	flags.StringVar(&u.passwordFile, "password-file", "",
		"file with the password or token of --user; - for standard input")
	flags.String("ca", "", "file with the upstream's CA certificate (PEM), in addition to the system's CAs")
	flags.String("url", "", "URL of the registry, if it isn't at the host in NAME")

	flags.String("as", "", "prefix for the names of the mirrored repositories, or / for none (default NAME)")
	flags.Bool("offline", false, "never contact the upstream; fill its repositories by pushing or importing")
	flags.StringSlice("allow", nil,
		"mirror only the repositories that match these patterns, even private ones (default all public ones)")
	flags.Bool("also-public", false, "with --allow, also mirror every repository that the upstream shows to everyone")
	flags.String("fresh", "", "how long a cached tag is served before Pier checks the upstream again (default 0s)")
	flags.String("delay", "", "how long to keep serving the old image after a tag changes upstream, such as 3d")
	flags.String("timeout", "", "how long a pull waits for each response from the upstream (default 3s)")
	flags.String("limit", "", "cache size above which the least recently pulled images are evicted, such as 500GiB")

	flags.StringSlice("ahead", nil, "sync these repositories on a schedule, before clients pull them, such as '**'")
	flags.StringSlice("tags", nil, "with --ahead, sync only these tags, such as 'v*'")
	flags.StringSlice("platform", nil, "with --ahead, sync only these platforms, such as linux/amd64")
	flags.String("every", "", "with --ahead, the interval between sync runs (default 1h)")

	// --user names an account at the upstream, so it must not be completed with the accounts of this registry.
	cli.CompleteFlag(cmd, "user")
	cli.CompleteFlag(cmd, "platform", "linux/amd64", "linux/arm64", "linux/arm/v7", "windows/amd64")
}

// request returns a request with the settings that were given on the command line. It reads the CA certificate and the
// password from their files.
func (u *upstreamFlags) request(cmd *cobra.Command, name string) (client.UpstreamRequest, error) {
	settings := client.UpstreamSettings{}
	for _, setting := range client.UpstreamSettingNames {
		flag := cmd.Flags().Lookup(setting)
		if !flag.Changed {
			continue
		}

		if list, ok := flag.Value.(pflag.SliceValue); ok {
			settings[setting] = strings.Join(list.GetSlice(), " ")
		} else {
			settings[setting] = flag.Value.String()
		}
	}

	if file := settings["ca"]; file != "" {
		ca, err := cafile.ReadCA(file)
		if err != nil {
			return client.UpstreamRequest{}, err
		}
		settings["ca"] = ca
	}

	if settings["offline"] == "true" && settings["url"] != "" {
		return client.UpstreamRequest{}, cli.UsageError("an offline upstream is never contacted; leave out --url")
	}
	if settings["user"] != "" && u.passwordFile == "" {
		return client.UpstreamRequest{}, cli.UsageError("--user needs --password-file")
	}

	password, err := cli.ReadRegistryPassword(cmd, u.passwordFile)
	if err != nil {
		return client.UpstreamRequest{}, err
	}

	return client.UpstreamRequest{Name: name, Settings: settings, Password: password}, nil
}

// warnOfUpstream warns if the upstream is failing, or if some of its repositories have the same names as local
// repositories.
func warnOfUpstream(s *cli.Session, c client.UpstreamChange) {
	if c.Failure != "" {
		s.Warn(fmt.Sprintf("%s fails: %s; `pier upstream set %s` changes its settings",
			c.Name, c.Failure, shell.Quote(c.Name)))
	}
	if len(c.Collisions) > 0 {
		s.Warn(collisionsText(c.Collisions))
	}
	if len(c.Excluded) > 0 {
		s.Warn(excludedText(c.Excluded))
	}
	if c.RequiresSignatures {
		s.Warn(client.FallbackWarning(c.Name))
	}
}
