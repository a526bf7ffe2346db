package inspect_test

import (
	"errors"
	"fmt"
	"testing"

	"github.com/opencontainers/go-digest"

	"pier/fsm"
	"pier/images/inspect"
	"pier/internal/oci"
	"pier/test/kit/apitest"
	"pier/test/kit/bubble"
)

// Retention asks about each tag, and thousands of tags can share one manifest of 4 MiB.
func TestUnreadableBuildCacheIsDecodedOnlyOnce(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.New(t, 1, nil)
		reader := f.Nodes[0].Images.Inspector

		platform := f.PushPlatform("app", "amd64")
		body := fmt.Appendf(nil, `{"schemaVersion":2,"annotations":{"note":%q},`+
			`"manifests":[{"mediaType":%q,"digest":%q,"size":%d,"platform":5}]}`,
			oci.TypeBuildCacheConfig, platform.MediaType, platform.Digest, platform.Size)
		d := digest.FromBytes(body)
		f.Propose(fsm.PutManifest{Repo: "app", Digest: d, MediaType: oci.TypeOCIIndex, Body: body})

		_, err := reader.IsBuildCache("app", d)
		expect(t, "the manifest is unreadable", errors.Is(err, inspect.ErrUnreadable), true)

		// Only the remembered result can describe a manifest that is gone.
		f.Propose(fsm.Purge{Repo: "app", Digest: d})
		_, err = reader.IsBuildCache("app", d)
		expect(t, "the result is remembered", errors.Is(err, inspect.ErrUnreadable), true)
	})
}
