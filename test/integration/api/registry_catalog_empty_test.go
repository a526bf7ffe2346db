package api

import (
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"

	"pier/api/client"
	"pier/test/kit/bubble"
	"pier/test/kit/cosign"
	"pier/test/kit/harness"
)

// pushSignatures signs an image twice under the tag that cosign uses, and attaches a referrer to each platform, all
// in the given repository.
func pushSignatures(c *harness.Cluster, repo string, subject harness.Image) {
	for range 2 {
		signature := cosign.NewKey().SignWithTag(subject.Digest)
		c.Must(c.Nodes[0].Push(harness.Image{
			Repo: repo, Tag: signature.Tag, Blobs: signature.Blobs, Manifest: signature.Body(), Digest: signature.Digest(),
		}))
	}

	for d, manifest := range subject.Platforms {
		c.Must(c.Nodes[0].Push(harness.NewReport(harness.Image{Repo: repo, Digest: d, Manifest: manifest})))
	}
}

// readCatalog reads all pages of the catalog, and checks that only the last one is short.
func readCatalog(c *harness.Cluster, pageSize int) []string {
	var all []string
	for path := fmt.Sprint("/v2/_catalog?n=", pageSize); path != ""; {
		body, response, err := c.Nodes[0].Want(http.StatusOK, "GET", path, nil)
		c.Must(err)

		var page struct{ Repositories []string }
		c.Must(json.Unmarshal(body, &page))
		all = append(all, page.Repositories...)

		path, _, _ = strings.Cut(strings.TrimPrefix(response.Header.Get("Link"), "<"), ">")
		if count := len(page.Repositories); count == 0 || (path != "" && count != pageSize) {
			c.T.Fatalf("a page has %q and the link %q, want %d repositories", page.Repositories, path, pageSize)
		}
	}
	return all
}

func TestCatalogLeavesOutRepositoriesWithoutImages(t *testing.T) {
	bubble.Test(t, func(t *testing.T) { testEmptyRepositories(harness.Start(t, 1)) })
}

func testEmptyRepositories(c *harness.Cluster) {
	x := c.Nodes[0]
	push := func(repo, tag string) harness.Image {
		img := harness.NewMultiPlatformImage(repo, tag, 100, 100)
		if tag == "" {
			img.Tag = img.Digest.String()
		}
		c.Must(x.Push(img))
		return img
	}
	remove := func(repo, reference string) {
		_, _, err := x.Want(http.StatusAccepted, "DELETE", "/v2/"+repo+"/manifests/"+reference, nil)
		c.Must(err)
	}

	pushSignatures(c, "deleted-by-tag", push("deleted-by-tag", "1"))
	remove("deleted-by-tag", "1")

	deleted := push("z-deleted-by-digest", "1")
	pushSignatures(c, deleted.Repo, deleted)
	remove(deleted.Repo, deleted.Digest.String())

	blob := deleted.AnyBlob()
	_, _, err := x.Want(http.StatusCreated, "POST", "/v2/layer/blobs/uploads/?digest="+blob.String(), deleted.Blobs[blob])
	c.Must(err)

	push("by-digest", "")
	push("replaced", "1")
	push("replaced", "1")
	remove("replaced", "1")

	signed := push("tagged", "v1")
	pushSignatures(c, "tagged", signed)
	pushSignatures(c, "signatures", signed)

	running := push("running", "1")
	report := client.InUseRequest{Name: "prod", Images: []string{"running@" + running.Digest.String()}}
	c.Must(client.SetInUse.Run(c.T.Context(), x.Control(), report))
	remove("running", "1")

	selfNamed := harness.NewImage("self-named", "", 100)
	selfNamed.Tag = strings.Replace(selfNamed.Digest.String(), ":", "-", 1)
	c.Must(x.Push(selfNamed))

	want := []string{"by-digest", "replaced", "running", "self-named", "signatures", "tagged"}
	for _, pageSize := range []int{1, 2, 100} {
		if got := readCatalog(c, pageSize); !slices.Equal(got, want) {
			c.T.Errorf("the catalog in pages of %d = %q, want %q", pageSize, got, want)
		}
	}

	if found, examined, err := x.State().HasImages("deleted-by-tag", 2); !found || examined > 3 {
		c.T.Errorf("HasImages with a limit of 2 = %v after %d manifests, %v, want it to give up", found, examined, err)
	}

	restore := client.SetTagsRequest{Repository: deleted.Repo, Digest: deleted.Digest.String(), Tags: []string{"1"}}
	c.Must(client.SetTags.Run(c.T.Context(), x.Control(), restore))
	if got := readCatalog(c, 100); !slices.Contains(got, deleted.Repo) {
		c.T.Errorf("the catalog after a restore = %q, want it to list %s", got, deleted.Repo)
	}
}
