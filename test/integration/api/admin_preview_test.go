package api

import (
	"encoding/json"
	"fmt"
	"testing"

	"pier/api/client"
	"pier/fsm"
	"pier/internal/oci"
	"pier/internal/pattern"
	"pier/test/kit/apitest"
	"pier/test/kit/bubble"
)

// preview fetches the deletion preview of team/app as a user.
func preview(f *apitest.Fixture, user, query string) client.Preview {
	f.Helper()

	var result client.Preview
	response := f.Want(f.Do("GET", "/api/v1/images/preview?repository=team/app"+query, nil, f.As(user)), 200, "")
	f.Must(response, json.Unmarshal(response.Content, &result))
	return result
}

// A deletion preview lists at most 1,000 tags and counts the rest. Tags that are in use or immutable must come first,
// even though their names sort last.
func TestPreviewCountsWhatItOmits(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithPages(t, 1, nil)
		d, _ := f.PushImage(f.Nodes[0], "team/app", "v1", "")

		for batch := range 12 {
			var tags []oci.Tag
			for i := range 100 {
				tags = append(tags, oci.Tag(fmt.Sprintf("pr-%02d%02d", batch, i)))
			}
			f.Propose(fsm.RestoreManifest{Repo: "team/app", Digest: d, Tags: tags})
		}

		f.Propose(fsm.PutPolicy{Policy: fsm.Policy{Pattern: "team/app", Immutable: pattern.NewTagList("v*")}})
		report := client.InUseRequest{Name: "prod", Images: []string{"team/app:pr-1199"}}
		f.Want(f.Admin(client.SetInUse.Path, report), 200, "")
		f.User("root", "admin:**")
		f.User("alice", "push:team/**", "delete:team/**")

		for _, query := range []string{"", "&tag=*", "&digests=" + d.String()} {
			got := preview(f, "alice", query)
			summary := fmt.Sprintln(len(got.Affected), got.Omitted, got.InUse, got.Immutable, got.Locked,
				got.Affected[0].Tag, got.Affected[1].Tag, got.Affected[2].Tag)
			if summary != "1000 201 1 1 true pr-1199 v1 pr-0000\n" {
				t.Errorf("summary of the preview for %q = %q, want 1000 201 1 1 true pr-1199 v1 pr-0000", query, summary)
			}
		}

		if got := preview(f, "alice", "&tag=pr-00*"); len(got.Affected) != 100 || got.NeedsWarning() || got.Locked {
			t.Errorf("preview of unprotected tags = %+v, want 100 tags, no warning and no lock", got)
		}
	})
}

func TestPreviewShowsUntaggedImagesOnlyToPushers(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithPages(t, 1, nil)
		replaced, _ := f.PushImage(f.Nodes[0], "team/app", "1", "")
		f.PushImage(f.Nodes[0], "team/app", "1", `,"annotations":{"n":"2"}`)
		report := client.InUseRequest{Name: "prod", Images: []string{"team/app@" + replaced.String()}}
		f.Want(f.Admin(client.SetInUse.Path, report), 200, "")

		f.User("root", "admin:**")
		f.User("alice", "push:team/**")
		f.User("bob", "pull:team/**")

		if got := preview(f, "alice", ""); got.InUse != 1 || got.Affected[0].Digest != replaced.String() {
			t.Errorf("alice's deletion preview = %+v, want the replaced image listed first and counted as in use", got)
		}
		if got := preview(f, "bob", ""); got.InUse != 0 || len(got.Affected) != 1 {
			t.Errorf("bob's deletion preview = %+v, want only the tag, and no image in use", got)
		}
	})
}

func TestPreviewCountsADeletedImageThatIsStillInUse(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithPages(t, 1, nil)
		running, _ := f.PushImage(f.Nodes[0], "team/app", "1", "")
		f.Want(f.Admin(client.SetInUse.Path, client.InUseRequest{Name: "prod", Images: []string{"team/app:1"}}), 200, "")

		f.Want(f.Do("DELETE", "/v2/team/app/manifests/1", nil), 202, "")
		f.User("root", "admin:**")

		if got := preview(f, "root", "&digests="+running.String()); got.InUse != 1 {
			t.Errorf("preview of purging a running image = %+v, want 1 image in use", got)
		}
	})
}
