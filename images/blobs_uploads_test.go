package images_test

import (
	"context"
	"testing"

	"github.com/opencontainers/go-digest"

	"pier/images"
	"pier/test/kit/apitest"
)

func TestMountedBlobOutlivesItsSource(t *testing.T) {
	withRegistry(t, func(ctx context.Context, r registry) {
		content := apitest.RandomBytes(100)
		d := digest.FromBytes(content)

		upload := r.Begin(r.Nodes[0], "source", "")
		r.Want(r.Do("PATCH", upload, content[:60]), 202, "")
		r.Want(r.Do("PUT", upload+"?digest="+d.String(), content[60:]), 201, "")

		r.Must(nil, r.all.Blobs.Mount(ctx, r.caller, "app", "source", d))
		r.Must(nil, r.all.Blobs.Delete(ctx, r.caller, "source", d))

		_, err := r.all.Blobs.Confirm(ctx, r.caller, "source", d)
		r.expect(images.IsUnknown(err), true)
		r.Must(r.all.Blobs.Confirm(ctx, r.caller, "app", d))
		r.WantBlob(r.Nodes[0], "app", content, d)
	})
}
