package api

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"

	"pier/api/client"
	"pier/fsm"
	"pier/internal/oci"
	"pier/test/kit/apitest"
	"pier/test/kit/bubble"
	"pier/test/kit/cosign"
	"pier/test/kit/diff"
	"pier/test/kit/image"
	"pier/test/kit/tier"
)

const untaggedPath = client.Prefix + "/images/untagged?repository="

// untaggedPages returns all untagged images of a repository, and the number of pages that they took.
func untaggedPages(f *apitest.Fixture, repo string) (images []client.UntaggedImage, pages int) {
	for after := ""; pages == 0 || after != ""; pages++ {
		page := apitest.Decode[client.UntaggedPage](f, f.Want(f.Do("GET", untaggedPath+repo+"&after="+after, nil), 200, ""))
		images = append(images, page.Images...)
		after = page.Next
	}
	return images, pages
}

func wantUntagged(t *testing.T, images []client.UntaggedImage, want ...digest.Digest) {
	t.Helper()

	var got []digest.Digest
	for _, image := range images {
		got = append(got, digest.Digest(image.Digest))
	}

	if !slices.Equal(got, want) {
		t.Fatalf("untagged images = %v, want %v", got, want)
	}
}

// putIndex returns the command that stores a distinct index without entries.
func putIndex(repo oci.Repo, number int, tags ...oci.Tag) fsm.PutManifest {
	body := fmt.Appendf(nil, `{"schemaVersion":2,"manifests":[],"annotations":{"number":"%d"}}`, number)
	return fsm.PutManifest{Repo: repo, Digest: digest.FromBytes(body), MediaType: oci.TypeOCIIndex, Body: body, Tags: tags}
}

func TestUntaggedListOmitsPlatformsAndAttachments(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.New(t, 1, nil)
		f.PushIndex("app", "1", f.PushPlatform("app", "amd64"))
		byDigest := f.PushIndex("app", "", f.PushPlatform("app", "arm64")).Digest
		replaced := f.PushIndex("app", "latest", f.PushPlatform("app", "s390x")).Digest

		deleted := f.PushIndex("app", "latest", f.PushPlatform("app", "riscv64")).Digest
		f.Want(f.Do("DELETE", "/v2/app/manifests/"+deleted.String(), nil), 202, "")

		// The second round replaces the signature under its tag, and the index of referrers.
		var referrers []v1.Descriptor
		for range 2 {
			key := cosign.NewKey()
			f.PushArtifact("app", key.SignWithTag(byDigest))

			referrers = append(referrers, f.Describe("app", f.PushArtifact("app", key.SignWithReferrer(byDigest))))
			f.PushBuilt("app", "sha256-"+byDigest.Encoded(), image.Index{Manifests: referrers}.Build())
		}

		images, _ := untaggedPages(f, "app")
		wantUntagged(t, images, replaced, byDigest)
	})
}

func TestUntaggedListGivesTheReasonsOfWhy(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithAccess(t, 1, nil)
		f.User("root", "admin:**")
		root := f.As("root")
		f.AddUpstream("example.org", client.UpstreamSettings{"url": "http://127.0.0.1:1"})

		f.Want(f.Admin(client.SetPolicy.Path, client.Policy{Pattern: "**", KeepUntagged: "1h"}), 200, "")
		f.Propose(putIndex("expiring", 1))
		f.Propose(fsm.ImportManifest{Put: putIndex("pinned", 1), Keep: true})
		f.Propose(fsm.CopyManifest{Upstream: "example.org", Put: putIndex("example.org/cached", 1), Cached: true})

		running := putIndex("running", 1)
		f.Propose(running)
		report := `{"name":"production","images":["running@` + running.Digest.String() + `"]}`
		f.Want(f.Do("POST", client.Prefix+client.SetInUse.Path, report, root), 200, "")

		for repo, isRight := range map[string]func(client.Reason) bool{
			"expiring":           func(r client.Reason) bool { return !r.Until.IsZero() && !r.Cached && r.InUse == nil },
			"pinned":             func(r client.Reason) bool { return r.Pinned && !r.Cached },
			"example.org/cached": func(r client.Reason) bool { return r.Cached },
			"running":            func(r client.Reason) bool { return len(r.InUse) == 1 },
		} {
			images := apitest.Decode[client.UntaggedPage](f, f.Do("GET", untaggedPath+repo, nil, root)).Images
			wantUntagged(t, images, running.Digest)

			reasons := images[0].Reasons
			if len(reasons) != 1 || !isRight(reasons[0]) {
				t.Fatalf("reasons in %s = %+v, want the one that the repository is named after", repo, reasons)
			}

			path := client.Prefix + "/why?repository=" + repo + "&digest=" + images[0].Digest
			why := apitest.Decode[[]client.Reason](f, f.Do("GET", path, nil, root))

			// The forecast moves by a few milliseconds from one request to the next.
			why[0].Until = why[0].Until.Round(time.Minute)
			reasons[0].Until = reasons[0].Until.Round(time.Minute)
			if difference := diff.Of(why, reasons); difference != "" {
				t.Errorf("the reasons in %s differ from those of /why: %s", repo, difference)
			}
		}
	})
}

func TestUntaggedListIsPaged(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.New(t, 1, nil)

		var want []digest.Digest
		for i := range 120 {
			put := putIndex("app", i)
			f.Propose(put)
			want = slices.Insert(want, 0, put.Digest) // The list begins with the newest image.
		}

		images, pages := untaggedPages(f, "app")
		wantUntagged(t, images, want...)
		if pages != 3 {
			t.Errorf("120 images took %d pages, want 3", pages)
		}

		f.Want(f.Do("GET", untaggedPath+"app&after=nonsense", nil), 400, "INVALID")
		f.Want(f.Do("GET", untaggedPath+"missing", nil), 404, "NAME_UNKNOWN")
	})
}

func TestUntaggedPageExaminesALimitedNumberOfManifests(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		f := apitest.New(t, 1, nil)

		// Each push replaces the previous image, but a tagged index lists all of them apart from a few.
		var want []digest.Digest
		var listed []v1.Descriptor
		for i := range 5200 {
			put := putIndex("app", i, "latest")
			f.Propose(put)

			if i%200 == 0 {
				want = slices.Insert(want, 0, put.Digest)
			} else {
				listed = append(listed, v1.Descriptor{MediaType: put.MediaType, Digest: put.Digest, Size: int64(len(put.Body))})
			}
		}

		all := image.Index{Manifests: listed}.Build()
		tags := []oci.Tag{"all"}
		f.Propose(fsm.PutManifest{Repo: "app", Digest: all.Digest, MediaType: all.MediaType, Body: all.Body, Tags: tags})

		images, pages := untaggedPages(f, "app")
		wantUntagged(t, images, want...)
		if pages != 2 {
			t.Errorf("the search through 5,200 manifests took %d pages, want 2", pages)
		}
	})
}

func TestUntaggedListNeedsThePushPermission(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithAccess(t, 1, nil)
		put := putIndex("team/app", 1)
		f.Propose(put)
		f.User("alice", "push:team/**")
		f.User("bob", "pull:team/**")
		f.User("stranger", "push:other/**")

		list := func(user string) apitest.Answer { return f.Do("GET", untaggedPath+"team/app", nil, f.As(user)) }

		wantUntagged(t, apitest.Decode[client.UntaggedPage](f, list("alice")).Images, put.Digest)
		f.Want(list("stranger"), 403, "DENIED")

		page := apitest.Decode[client.UntaggedPage](f, list("bob"))
		if !page.Withheld || len(page.Images) > 0 || page.Next != "" {
			t.Errorf("page for a caller who may only pull = %+v, want an empty one that is marked as withheld", page)
		}
	})
}
