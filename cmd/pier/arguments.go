package main

import (
	"fmt"
	"net"
	"net/url"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"pier/api/client"
)

// placeholder returns the word that stands for argument i in the command's usage, such as REPOSITORY, or "". Completion
// and removeHosts go by these words, so a new command gets both from its usage.
func placeholder(cmd *cobra.Command, i int) string {
	words := strings.Fields(cmd.Use)[1:]
	repeats := strings.Contains(cmd.Use, "...") || strings.Contains(cmd.Use, "…")
	if len(words) == 0 || i >= len(words) && !repeats {
		return ""
	}
	return strings.Trim(words[min(i, len(words)-1)], "[].…")
}

// removeHosts removes the registry's host from the arguments and flags that name repositories. It changes args, which
// cobra then passes to the command.
func (o *controlOptions) removeHosts(cmd *cobra.Command, args []string) (err error) {
	for i := range args {
		switch placeholder(cmd, i) {
		case "REPOSITORY", "REPOSITORY:TAG", "IMAGE", "PATTERN", "NEW-NAME":
			if args[i], err = o.withoutHost(cmd, args[i]); err != nil {
				return err
			}
		}
	}
	for _, name := range []string{"repository", "as"} {
		f := cmd.Flags().Lookup(name)
		if f == nil || !f.Changed {
			continue
		}
		values, set := []string{f.Value.String()}, func(all []string) error { return f.Value.Set(all[0]) }
		if list, ok := f.Value.(pflag.SliceValue); ok {
			values, set = list.GetSlice(), list.Replace
		}
		for i := range values {
			if values[i], err = o.withoutHost(cmd, values[i]); err != nil {
				return err
			}
		}
		_ = set(values) // these flags take any string
	}
	return nil
}

// withoutHost returns a name without the registry's host. It refuses the host of another registry, since the command
// would act on the wrong one. A first part such as docker.io can also be a part of a repository's name, and stays.
func (o *controlOptions) withoutHost(cmd *cobra.Command, name string) (string, error) {
	_, address, isURL := strings.Cut(name, "://")
	if !isURL {
		address = name
	}
	host, path, ok := strings.Cut(address, "/")
	if !ok || !isURL && !strings.ContainsAny(host, ".:") && host != "localhost" {
		return name, nil
	}
	own, err := o.isOwnHost(cmd, host)
	switch {
	case own:
		return path, nil
	case !isURL && !strings.Contains(host, ":"):
		return name, err
	case err == nil:
		err = fmt.Errorf("%s is not a known name of this registry; leave it out, or set --server to its URL", host)
	}
	return "", err
}

// isOwnHost reports whether a host, which may have a port, is the registry that the command talks to.
func (o *controlOptions) isOwnHost(cmd *cobra.Command, host string) (bool, error) {
	_, server, isURL := strings.Cut(o.server, "://")
	if !isURL {
		server = o.server
	}
	switch {
	case strings.EqualFold(hostName(host), hostName(server)):
		return true, nil
	case isLoopback(host): // every node calls itself localhost
		return server == "" || isLoopback(server), nil
	}
	return callAPI(cmd, o, client.IsOwnHost, client.HostRequest{Host: host})
}

func hostName(address string) string { return (&url.URL{Host: address}).Hostname() }

func isLoopback(address string) bool {
	return hostName(address) == "localhost" || net.ParseIP(hostName(address)).IsLoopback()
}
