package registry

import (
	"net/http"
	"testing"

	"pier/api/access/httpguard"
	"pier/internal/model"
	"pier/internal/oci"
)

func TestPushersAreToldFromPullers(t *testing.T) {
	const (
		crane          = "crane/0.22.1 go-containerregistry/0.22.1"
		oras           = "oras/1.3.6"
		regctl         = "regclient/regctl (v0.11.7)"
		containerdPush = oci.TypeOCIIndex + ", */*"
		containerdPull = oci.TypeDockerManifest + ", " + oci.TypeDockerList + ", " + oci.TypeOCIManifest + ", " +
			oci.TypeOCIIndex + ", */*"
	)

	pull := httpguard.TokenPurpose{HasToken: true}
	push := httpguard.TokenPurpose{HasToken: true, Pushes: true}
	deletion := httpguard.TokenPurpose{HasToken: true, Pushes: true, Deletes: true}

	for name, c := range map[string]struct {
		agent, accept, declared string
		token                   httpguard.TokenPurpose
		route                   route
		want                    intent
	}{
		"a push token":             {token: push, want: pushing},
		"crane with a pull token":  {agent: crane, token: pull, want: lookingUp},
		"crane without a token":    {agent: crane, want: pushing},
		"containerd's push":        {accept: containerdPush, want: pushing},
		"containerd's pull":        {accept: containerdPull, want: lookingUp},
		"curl":                     {accept: "*/*", want: lookingUp},
		"oras without a token":     {agent: oras, want: maybePushing},
		"oras cp":                  {agent: oras, token: push, want: pushing},
		"oras attach to a tag":     {agent: oras, token: push, route: route{tag: "1"}, want: lookingUp},
		"oras manifest delete":     {agent: oras, token: deletion, want: lookingUp},
		"regctl with a pull token": {agent: regctl, token: pull, want: pushing},
		"regctl without a token":   {agent: regctl, want: pushing},
		"a request to a mirror":    {agent: crane, route: route{ns: "docker.io"}, want: lookingUp},
		"a relayed lookup":         {agent: crane, declared: "false", want: lookingUp},
		"a relayed or stated push": {declared: "true", want: pushing},
	} {
		header := http.Header{"User-Agent": {c.agent}, "Accept": {c.accept}, model.HeaderPushing: {c.declared}}

		if got := intentOf(&http.Request{Method: http.MethodHead, Header: header}, c.route, c.token); got != c.want {
			t.Errorf("%s: the intent is %q, want %q", name, got, c.want)
		}
	}
}
