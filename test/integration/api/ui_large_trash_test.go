package api

import (
	"fmt"
	"testing"

	"pier/fsm"
	"pier/internal/oci"
	"pier/test/kit/apitest"
	"pier/test/kit/bubble"
)

func TestHistoryTabOmitsDeletedTagsIfThereAreTooMany(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithPages(t, 1, nil)
		n := f.Nodes[0]
		d, body := f.PushImage(n, "team/app", "1", "")
		f.User("root", "admin:**")
		root := logIn(f, n, "root")

		push := fsm.PutManifest{Repo: "team/app", Digest: d, MediaType: oci.TypeOCIManifest, Body: body}
		deletion := fsm.DeleteTags{Repo: "team/app"}
		for i := range 1001 {
			tag := oci.Tag(fmt.Sprintf("build-%04d", i))
			push.Tags = append(push.Tags, tag)
			deletion.Tags = append(deletion.Tags, fsm.TagAt{Tag: tag, Digest: d})
		}
		f.Propose(push)
		f.Propose(deletion)

		f.See(n, "/team/app?tab=history", 200, root, "Too many tags were deleted", "!build-0000")
	})
}
