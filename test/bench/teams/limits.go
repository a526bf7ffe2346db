package main

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"strings"

	"golang.org/x/sync/errgroup"

	"pier/api/access/auth"
	"pier/api/client"
	"pier/images"
	"pier/internal/oci"
	"pier/test/kit/harness"
	"pier/test/kit/image"
)

// repositories is how many repositories the busy team creates. Pier limits that number only through the quota.
const repositories = 1000

var (
	// deepRepo has the longest name, and every possible policy applies to it.
	deepRepo = "a" + strings.Repeat("/a", 127)
	// slowPattern is the tag pattern that takes the longest not to match.
	slowPattern = "*" + strings.Repeat("?", 63) + "z"
)

// reachLimits lets the busy team store as much as it may, and returns its costliest calls.
func (b *bench) reachLimits() []load {
	must(post(b.admin, client.SetOwnerLimits, client.OwnerLimitsChange{AllowHosts: []string{"127.0.0.1"}}))

	wide := b.addContent()
	running := b.addInUseLists()
	b.addPolicies()
	b.addAccessRules()

	loads := []load{
		{"pushes under policies", func(c *harness.Client, n int) error {
			return c.Push(harness.NewImage(deepRepo, fmt.Sprintf("%0128d", n%100), 1024))
		}},
		{"moves 100 tags", func(c *harness.Client, n int) error { return setTags(c, n, 0) }},
		{"deletes 500 tags", deleteCrowdedImage},
		{"pushes 12,000 entries", func(c *harness.Client, n int) error {
			return c.PutManifest("a/wide", fmt.Sprint(n), wide.MediaType, wide.Body)
		}},
		{"changes grants", func(c *harness.Client, n int) error {
			grant := client.Grant{Subject: "authenticated", Right: "pull", Pattern: fmt.Sprint("a/changing", n)}
			if err := post(c, client.AddGrant, grant); err != nil {
				return err
			}
			return post(c, client.RevokeGrant, grant)
		}},
		{"reports 50,000 images", func(_ *harness.Client, n int) error {
			_, _, err := b.busy[n%2].Want(http.StatusOK, "POST", client.Prefix+client.SetInUse.Path, running)
			return err
		}},
		{"previews a policy", func(c *harness.Client, _ int) error {
			return post(c, client.TestPolicy, client.PolicyTest{Pattern: "a/**", KeepLast: 1})
		}},
		{"lists tags in use", func(c *harness.Client, _ int) error {
			return get(c, "/api/v1/tags?in_use=true&repository=a/wide")
		}},
		{"lists the catalog", func(c *harness.Client, _ int) error { return get(c, "/v2/_catalog") }},
		{"filters events", func(c *harness.Client, _ int) error {
			return get(c, "/api/v1/events?tag="+url.QueryEscape(slowPattern))
		}},
		{"replays webhooks", func(c *harness.Client, n int) error {
			return post(c, client.ReplayWebhook, client.ReplayRequest{Name: fmt.Sprint("a-", n%images.MaxPerTeam), Since: "1h"})
		}},
	}

	loads = append(loads, b.addHostileImages()...)

	mixed := func(c *harness.Client, n int) error { return loads[n%len(loads)].do(c, n) }
	return append(loads, load{"does all of these", mixed})
}

func numberedIndex(n int) image.Blob {
	return image.Index{Annotations: image.Note(fmt.Sprint(n))}.Build()
}

// setTags points a batch of 100 tags, each of the maximum length, at numberedIndex(n).
func setTags(c *harness.Client, n, batch int) error {
	tags := url.Values{}
	for i := range images.MaxTags {
		tags.Add("tag", fmt.Sprintf("%0128d", batch*images.MaxTags+i))
	}

	index := numberedIndex(n)
	return c.PutManifest(deepRepo, index.Digest.String()+"?"+tags.Encode(), index.MediaType, index.Body)
}

// deleteCrowdedImage gives an image 500 tags, and then deletes it.
func deleteCrowdedImage(c *harness.Client, n int) error {
	for batch := range 5 {
		if err := setTags(c, -n, 5*n+batch); err != nil {
			return err
		}
	}

	deletion := client.DeleteRequest{Repository: deepRepo, Digest: numberedIndex(-n).Digest.String()}
	return post(c, client.DeleteImages, deletion)
}

// addContent fills the repositories, and returns an index with the most entries that Pier accepts.
func (b *bench) addContent() image.Blob {
	var wide image.Index
	var pushes errgroup.Group
	pushes.SetLimit(32)

	for n := range oci.MaxReferences {
		entry := numberedIndex(n)
		wide.Manifests = append(wide.Manifests, entry.Descriptor)
		pushes.Go(func() error { return b.admin.PutManifest("a/wide", entry.Digest.String(), entry.MediaType, entry.Body) })

		if n < repositories {
			pushes.Go(func() error { return b.admin.PutManifest(fmt.Sprintf("a/%0250d", n), "1", entry.MediaType, entry.Body) })
		}
		if n < 100 {
			pushes.Go(func() error { return setTags(b.admin, n, n) })
		}
	}

	must(pushes.Wait())
	return wide.Build()
}

// addInUseLists reports as many images as a team may, and returns the encoded request.
func (b *bench) addInUseLists() []byte {
	var request client.InUseRequest
	for n := range images.MaxInUse {
		request.Images = append(request.Images, "a/wide@"+numberedIndex(n).Digest.String())
	}

	for _, robot := range b.busy[:2] {
		must(post(robot, client.SetInUse, request))
	}
	return check(json.Marshal(request))
}

func (b *bench) addPolicies() {
	count := 0
	for layer := range 3 {
		patterns := []string{slowPattern[:len(slowPattern)-1] + "xyz"[layer:layer+1]}
		for i := range images.MaxTeamPatterns - 1 {
			patterns = append(patterns, fmt.Sprintf("z%d%080d", layer, i))
		}

		for depth := layer; depth < 7; depth++ {
			count++
			must(post(b.busy[0], client.SetPolicy, client.Policy{
				Namespace: deepRepo[:2*layer+1],
				Pattern:   strings.Repeat("a/", depth+1) + "**",
				Immutable: patterns,
				Quota:     1 << 40,
			}))
		}
	}

	for ; count < 100; count++ {
		must(post(b.busy[0], client.SetPolicy, client.Policy{Pattern: fmt.Sprint("a/p", count), Quota: 1 << 40}))
	}
}

// addAccessRules adds the grants, trust rules and webhooks. The grants make the quiet team's catalog examine every one
// of the busy team's repositories.
func (b *bench) addAccessRules() {
	owner := b.busy[0]

	for n := range auth.MaxNamespaceGrants - len(b.busy) - clients {
		text := fmt.Sprintf("a/%0200d/a/a/a/a/a/**", n)
		if n < auth.MaxSharedWildcards {
			text = fmt.Sprintf("a/%s*%sz", strings.Repeat("0", n), strings.Repeat("0", 100))
		}
		must(post(owner, client.AddGrant, client.Grant{Subject: "authenticated", Right: "pull", Pattern: text}))
	}

	claims := []string{"sub=" + strings.Repeat("a*", 33)}
	for n := range 15 {
		claims = append(claims, fmt.Sprintf("c%x=%0128d", n, n))
	}
	for n := range auth.MaxNamespaceRules {
		must(post(b.admin, client.AddTrustRule, client.TrustRequest{Rule: client.TrustRule{
			Name: fmt.Sprint("a-", n), Robot: "a-0", Issuer: "https://127.0.0.1:1", Audience: "pier", Claims: claims,
		}}))
	}

	for n := range images.MaxPerTeam {
		must(post(owner, client.AddWebhook, client.WebhookRequest{
			Name: fmt.Sprint("a-", n), URL: new("http://127.0.0.1:1"), Registry: new("pier.lan"), Tags: &[]string{slowPattern},
		}))
	}
}
