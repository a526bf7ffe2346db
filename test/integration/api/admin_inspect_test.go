package api

import (
	"slices"
	"testing"

	"pier/api/apierr"
	"pier/api/client"
	"pier/test/kit/apitest"
	"pier/test/kit/bubble"
)

func TestInspectSelectsAPlatform(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.New(t, 1, nil)
		index := f.PushIndex("app", "1", f.PushPlatform("app", "amd64"), f.PushPlatform("app", "arm64"))
		const path = "/api/v1/images/inspect?repository=app&tag=1"

		for query, architecture := range map[string]string{"": "amd64", "&platform=linux/arm64": "arm64"} {
			got := apitest.Decode[client.Image](f, f.Do("GET", path+query, nil))
			if got.Digest != index.Digest.String() || len(got.Platforms) != 2 || len(got.Layers) != 1 {
				t.Errorf("the index is described as %+v, want its digest, 2 platforms and 1 layer", got)
			}
			if !slices.Equal(got.Config.Cmd, []string{"run-on-" + architecture}) {
				t.Errorf("%s has the command %q, want run-on-%s", architecture, got.Config.Cmd, architecture)
			}
		}

		f.Want(f.Do("GET", path+"&platform=linux/s390x", nil), 404, apierr.ManifestUnknown)
	})
}
