// Package upstream implements `pier upstream`, which manages pull-through caches and scheduled syncs.
package upstream

import (
	"github.com/spf13/cobra"

	"pier/api/client"
	"pier/cmd/pier/cli"
)

// New returns the `pier upstream` command.
func New() *cobra.Command {
	s := &cli.Session{Completions: cli.Completions{"NAME": upstreamNames, "IMAGE": heldImages}}
	return s.Group("upstream", "Cache or mirror another registry, such as Docker Hub",
		"  pier upstream add docker.io\n  pier upstream add old.lan:5000 --as / --allow '**' --ahead '**'\n"+
			"  pier upstream ls",
		newAdd(s), newList(s), newSet(s), newTest(s), newSync(s), newAccept(s), newUnblock(s), newRemove(s))
}

// upstreamNames returns the names of the upstreams as shell completions, or well-known registries for a new upstream.
func upstreamNames(s *cli.Session, _ string) (names []string) {
	if s.Cmd.Name() == "add" {
		return []string{"docker.io", "ghcr.io", "quay.io", "registry.k8s.io"}
	}

	upstreams, _ := s.Call(client.ListUpstreams, client.None{})
	for _, upstream := range upstreams {
		names = append(names, upstream.Name)
	}

	return names
}

// heldImages returns shell completions: the blocked images for `pier upstream unblock`, and otherwise the tags that
// have a pending update.
func heldImages(s *cli.Session, _ string) (names []string) {
	upstreams, _ := s.Call(client.ListUpstreams, client.None{})
	for _, upstream := range upstreams {
		switch {
		case s.Cmd.Name() == "unblock":
			details, _ := s.Call(client.GetUpstream, client.NameRequest{Name: upstream.Name})
			for _, blocked := range details.Blocked {
				names = append(names, blocked.Repository+"@"+blocked.Digest)
			}

		case upstream.Waiting > 0:
			details, _ := s.Call(client.GetUpstream, client.NameRequest{Name: upstream.Name})
			for _, update := range details.Moves {
				names = append(names, update.Repository+":"+update.Tag)
			}
		}
	}

	return names
}
