package mirror

import "testing"

func TestResolvePatternNormalizesDockerHubNames(t *testing.T) {
	hub := Upstreams{{Name: DockerHub, As: DockerHub}}
	renamed := Upstreams{{Name: DockerHub, As: "hub"}}
	standIn := Upstreams{{Name: "hq.lan/docker.io", As: DockerHub}}
	underAlias := Upstreams{{Name: DockerHub, As: "index.docker.io"}}

	for _, test := range []struct {
		upstreams  Upstreams
		text, want string
	}{
		{hub, "docker.io/alpine", "docker.io/library/alpine"},
		{hub, "docker.io/*", "docker.io/library/*"},
		{hub, "index.docker.io/alpine", "docker.io/library/alpine"},
		{hub, "registry-1.docker.io/**", "docker.io/**"},
		{hub, "docker.io/bitnami/*", "docker.io/bitnami/*"},
		{hub, "alpine", "alpine"},
		{renamed, "hub/alpine", "hub/library/alpine"},
		{renamed, "index.docker.io/bitnami/**", "hub/bitnami/**"},
		{standIn, "index.docker.io/**", "docker.io/**"},
		{underAlias, "index.docker.io/alpine", "index.docker.io/library/alpine"},
		{nil, "docker.io/alpine", "docker.io/alpine"},
		{nil, "index.docker.io/**", "index.docker.io/**"},
	} {
		if got := test.upstreams.ResolvePattern(test.text); got != test.want {
			t.Errorf("ResolvePattern(%s) = %s, want %s", test.text, got, test.want)
		}
		if err := test.upstreams.CheckPatterns(test.want); err != nil {
			t.Errorf("CheckPatterns of the resolved pattern = %v, want no error", err)
		}
	}
}

func TestAllowListAcceptsEveryNameOfAnImage(t *testing.T) {
	for _, text := range []string{"alpine", "library/alpine", "docker.io/alpine", "index.docker.io/library/alpine"} {
		hub := Upstream{Name: DockerHub, As: DockerHub, Allow: []string{text}}
		if !hub.allows("docker.io/library/alpine") || hub.allows("docker.io/library/redis") {
			t.Errorf("the allow pattern %s selects the wrong images, want library/alpine allowed and library/redis refused",
				text)
		}
	}
}

func TestCoversPatternIsTrueOnlyForMirroredNames(t *testing.T) {
	upstreams := Upstreams{
		{Name: DockerHub, As: DockerHub, Allow: []string{"library/*"}},
		{Name: "hq.lan/team", As: "hq.lan/team"},
		{Name: "old.lan"},
		{Name: "quay.io", As: "quay.io", Offline: true},
	}

	for text, want := range map[string]bool{
		"docker.io/**":             true,
		"docker.io/library/*":      true,
		"docker.io/library/alpine": true,
		"docker.io/acme/app":       false,
		"docker.io":                false,
		"dokcer.io/**":             false,
		"hq.lan/**":                true,
		"hq.lan/other/**":          false,
		"quay.io/**":               false,
		"quay.io/app":              false,
		"**/app":                   false,
	} {
		if got := upstreams.CoversPattern(text); got != want {
			t.Errorf("CoversPattern(%q) = %t, want %t", text, got, want)
		}
	}
}
