package api

import (
	"testing"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"

	"pier/internal/model"
	"pier/test/kit/apitest"
	"pier/test/kit/bubble"
	"pier/test/kit/image"
)

func TestImportHeadersDependOnPermissions(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		const keep, sparse = "Pier-Keep: true", "Pier-Sparse: true"

		f := apitest.WithAccess(t, 1, nil)
		present := f.PushPlatform("app", "amd64")
		absent := image.Describe(v1.MediaTypeImageManifest, []byte("absent"))
		f.User("root")
		f.User("owner", "admin:app")
		f.User("ci", "push:app")

		put := func(user, header, query string, entries ...v1.Descriptor) apitest.Answer {
			body := image.Index{Manifests: entries}.Build().Body
			path := "/v2/app/manifests/" + apitest.DigestOf(body) + query
			return f.Do("PUT", path, body, f.As(user), header, "Content-Type: "+v1.MediaTypeImageIndex)
		}
		wantEcho := func(user, want string) {
			t.Helper()
			response := f.Want(put(user, keep, "", present), 201, "")
			if got := response.Header.Get(model.HeaderKeep); got != want {
				t.Errorf("%s got Pier-Keep %q, want %q", user, got, want)
			}
		}

		wantEcho("ci", "")
		wantEcho("owner", "true")
		f.Want(put("owner", keep, "?tag=1", present), 400, "INVALID")

		// An index that counts as deleted would take its platforms with it.
		const deleted = "Pier-Cause: tag-deleted"
		for user, want := range map[string]string{"ci": "", "owner": "tag-deleted"} {
			entry := present
			entry.Annotations = image.Note(user)
			response := f.Want(put(user, deleted, "", entry), 201, "")

			stored, err := f.Nodes[0].State.StatUntagged("app", digest.Digest(response.Header.Get("Docker-Content-Digest")))
			if got := response.Header.Get(model.HeaderCause); got != want || stored.IsCovered != (want == "") {
				t.Errorf("%s got Pier-Cause %q and stored %+v, %v, want the cause %q", user, got, stored, err, want)
			}
		}
		f.Want(put("owner", deleted, "?tag=1", present), 400, "INVALID")
		f.Want(put("owner", "Pier-Cause: boredom", "", present), 400, "INVALID")

		f.Want(put("ci", sparse, "", absent), 400, "MANIFEST_BLOB_UNKNOWN")
		f.Want(put("ci", sparse, "", present, absent), 201, "")
	})
}
