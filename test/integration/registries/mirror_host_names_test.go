package registries

import (
	"testing"

	"pier/images/mirror"
)

func TestDockerHubAliasResolvesToItsUpstream(t *testing.T) {
	const ns = "registry.hub.docker.com"

	for _, name := range []string{mirror.DockerHub, ns} {
		all := mirror.Upstreams{mirror.NewUpstream(name)}

		repo, ok := all.Resolve(ns, "team/app")
		if !ok || string(repo) != name+"/team/app" || !all.Mirrors(ns) {
			t.Errorf("with the upstream %s, Resolve = %q, %v, want team/app to be mirrored under that name", name, repo, ok)
		}
	}
}
