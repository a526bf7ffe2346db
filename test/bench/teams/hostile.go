package main

import (
	"fmt"
	"net/http"

	"pier/api/client"
	"pier/test/kit/cosign"
	"pier/test/kit/harness"
	"pier/test/kit/image"
)

// addHostileImages pushes images that are crafted to exhaust each of Pier's limits on inspecting an image. It returns
// the calls that make Pier inspect them.
func (b *bench) addHostileImages() []load {
	const repo = "a/hostile"

	must(post(b.admin, client.AddSigner, client.Signer{Name: "release", Keys: []string{cosign.NewKey().Public()}}))
	must(post(b.admin, client.SetPolicy, client.Policy{
		Pattern: repo, ScannedTags: []string{"v*"}, FailOn: "high", Signers: []string{"release"},
	}))

	var roots []image.Blob
	for n, shape := range []image.Hostile{
		{Width: 32, Depth: 1, Repeats: 65},
		{Width: 1, Depth: 1, Repeats: 100, Parents: 3, Attachments: 3},
		{Width: 1, Depth: 1, Repeats: 1, Padding: 200_000, Parents: 8, Attachments: 2},
	} {
		roots = append(roots, check(b.admin.PushHostile(repo, fmt.Sprint(n), shape)))
	}

	return []load{
		{"tags hostile images", func(c *harness.Client, n int) error {
			root := roots[n%len(roots)]
			_, _, err := c.Want(http.StatusForbidden, "PUT", "/v2/"+repo+"/manifests/v1", root.Body,
				"Content-Type", root.MediaType)
			return err
		}},
		{"pulls hostile images", func(c *harness.Client, n int) error {
			_, _, err := c.Do("GET", "/v2/"+repo+"/manifests/"+roots[n%len(roots)].Digest.String(), nil)
			return err
		}},
		{"lists hostile images", func(c *harness.Client, _ int) error {
			return get(c, "/api/v1/tags?platforms=true&fold=true&repository="+repo)
		}},
	}
}
