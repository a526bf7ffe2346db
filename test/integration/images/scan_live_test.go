package images_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/api/client"
	"pier/test/kit/apitest"
	"pier/test/kit/bubble"
)

// liveSite is a registry whose images all have the same critical finding.
type liveSite struct {
	*apitest.Fixture
	names map[string]string // by digest
}

func testLive(t *testing.T, test func(liveSite)) {
	bubble.Test(t, func(t *testing.T) {
		test(liveSite{Fixture: apitest.WithPages(t, 1, nil), names: map[string]string{}})
	})
}

func (s liveSite) push(name, tag string) digest.Digest {
	d := s.PushConfigured("app", tag, "application/vnd.oci.image.config.v1+json", "{}", name)
	attachAll(s.Fixture, d, scanBy("grype", criticalFlaw))
	s.names[d.String()] = name
	return d
}

func (s liveSite) pull(d digest.Digest, headers ...string) {
	s.LogEpoch = time.Now().UnixMilli()
	s.Want(s.Do("GET", "/v2/app/manifests/"+d.String(), nil, headers...), 200, "")
}

func (s liveSite) targets(query string) string {
	var names []string
	answer := s.Want(s.Do("GET", client.Prefix+"/scan/targets?tool=grype"+query, nil), 200, "")
	for _, target := range apitest.Decode[client.ScanTargets](s.Fixture, answer).Targets {
		names = append(names, s.names[target.Digest])
	}
	return strings.Join(slices.Sorted(slices.Values(names)), " ")
}

// wantLive checks that the search, the scanner, the metrics and the Security page all cover the named images.
func (s liveSite) wantLive(what, want string, wantIdle int) {
	s.Helper()

	found, _ := findAll(s.Fixture, "severity=critical")
	var names []string
	for _, match := range found.Matches {
		names = append(names, s.names[match.Digest])
	}
	slices.Sort(names)

	if got := strings.Join(names, " "); got != want || found.Searched.Idle != wantIdle {
		s.Errorf("%s, the search finds %q and leaves out %d, want %q and %d", what, got, found.Searched.Idle, want, wantIdle)
	}
	if got := s.targets(""); got != want {
		s.Errorf("%s, the scan targets are %q, want %q", what, got, want)
	}

	count := len(strings.Fields(want))
	s.See(s.Nodes[0], "/-/security", 200, "", fmt.Sprintf("Critical <span>%d</span>", count))

	gauge := fmt.Sprintf("pier_scan_vulnerable_images{severity=\"critical\"} %d\n", count)
	if !strings.Contains(string(s.Do("GET", "/metrics", nil).Content), gauge) {
		s.Errorf("%s, the metrics lack the line %q", what, gauge)
	}
}

func TestScansAndSearchesCoverTheSameLiveImages(t *testing.T) {
	testLive(t, func(s liveSite) {
		pulled, running := s.push("pulled", "latest"), s.push("running", "latest")
		scanned := s.push("scanned", "latest")
		s.push("tagged", "latest")
		s.wantLive("at first", "tagged", 3)

		s.pull(pulled)
		s.pull(scanned, "Pier-Scan: true")
		s.wantLive("after a pull and a scan", "pulled tagged", 2)

		s.push("deleted", "old")
		request := client.InUseRequest{Name: "prod", Images: []string{"app@" + running.String(), "app:old"}}
		s.Want(s.Admin(client.SetInUse.Path, request), 200, "")
		s.Want(s.Do("DELETE", "/v2/app/manifests/old", nil), 202, "")
		s.wantLive("with images in use", "deleted pulled running tagged", 1)

		if got := s.targets("&skip_untagged=true"); got != "deleted running tagged" {
			s.Errorf("the targets for --fail-on are %q, want none that is only pulled", got)
		}
		if found, _ := findAll(s.Fixture, "severity=critical&in_use=true"); len(found.Matches) != 2 {
			s.Errorf("a search among the images in use finds %+v, want two", found.Matches)
		}

		time.Sleep(29 * day)
		s.pull(pulled, "Pier-Scan: true")
		s.wantLive("after 29 days", "deleted pulled running tagged", 1)

		time.Sleep(2 * day)
		s.push("tagged", "latest")
		s.wantLive("after 31 days", "deleted running tagged", 2)
	})
}

// Most clients ask what a tag points at before they move it.
func TestPushDoesNotKeepTheReplacedImageLive(t *testing.T) {
	testLive(t, func(s liveSite) {
		check := func(tag string) { s.Want(s.Do("HEAD", "/v2/app/manifests/"+tag, nil, "Pier-Pushing: true"), 200, "") }

		s.push("replaced", "latest")
		check("latest")

		s.pull(s.push("pulled", "latest"))
		check("latest")

		// This pusher finds its own image, and skips the push.
		current := s.push("current", "latest")
		check("latest")

		s.wantLive("after three pushes", "current pulled", 1)
		if info, err := s.Nodes[0].State.StatManifest("app", current); err != nil || info.Pulled.IsZero() {
			s.Errorf("the image whose push was skipped = %+v (error %v), want a recorded use", info, err)
		}
	})
}

func TestPulledIndexIsOneLiveImage(t *testing.T) {
	testLive(t, func(s liveSite) {
		amd64, arm64 := s.PushPlatform("app", "amd64"), s.PushPlatform("app", "arm64")
		s.names[amd64.Digest.String()], s.names[arm64.Digest.String()] = "amd64", "arm64"
		index := s.PushIndex("app", "latest", amd64, arm64)
		signature := s.PushFile("app", apitest.File{Type: "application/x-sig", Content: []byte("x"), Subject: index.Digest})
		s.push("tagged", "latest")

		for _, d := range []digest.Digest{index.Digest, amd64.Digest, signature} {
			s.pull(d)
		}

		if found, _ := findAll(s.Fixture, "severity=critical"); found.Searched.Images != 2 || found.Searched.Idle != 0 {
			s.Errorf("the search covers %+v, want the tagged image and the pulled index", found.Searched)
		}
		if got := s.targets(""); got != "amd64 arm64 tagged" {
			s.Errorf("the scan targets are %q, want both platforms and the tagged image", got)
		}
	})
}

func TestSearchContinuesAmongPulledImages(t *testing.T) {
	testLive(t, func(s liveSite) {
		for i := range 12 {
			d := s.PushConfigured("app", "latest", "application/vnd.oci.image.config.v1+json", "{}", fmt.Sprint(i))
			attachAll(s.Fixture, d, upload{content: string(scanOf(i, 100))})
			if i > 0 {
				s.pull(d)
			}
		}

		found, pages := findAll(s.Fixture, "text=package")
		if len(found.Matches) != 1100 || pages < 3 || found.Searched != (client.Searched{Images: 11, Idle: 1}) {
			s.Errorf("the search found %d matches on %d pages and covered %+v, want 1100 in 11 images, and 1 left out",
				len(found.Matches), pages, found.Searched)
		}
	})
}

func TestSearchCountsTheLiveImagesThatAReaderMayNotSee(t *testing.T) {
	testLive(t, func(s liveSite) {
		replaced := s.push("replaced", "latest")
		s.push("tagged", "latest")
		s.pull(replaced)
		s.User("root")
		s.User("reader", "pull:**")
		s.Grant("anonymous", "pull:**")

		for _, after := range []string{"", "&after=app:~sha256:ffff"} {
			found, _ := findAll(s.Fixture, "text=CVE-2026-1001"+after, s.As("reader"))
			isLeaked := strings.Contains(fmt.Sprint(found), replaced.Encoded())
			if isLeaked || found.Searched.Withheld != 1 || found.Searched.Unknown != 1 {
				s.Errorf("a reader's search = %+v, want the replaced image counted, but not named", found)
			}
		}
		s.See(s.Nodes[0], "/-/security", 200, "", "visible only with push permission: 1.", "!"+replaced.Encoded()[:12])
		s.See(s.Nodes[0], "/-/find?text=openssl", 200, "", "visible only with push permission: 1.")
	})
}

func TestSearchCountsEachVulnerabilityOnce(t *testing.T) {
	testLive(t, func(s liveSite) {
		// The last findings are beyond the matches that are listed for one image.
		var matches []string
		for i := range 120 {
			matches = append(matches, fmt.Sprintf(`{"vulnerability":{"id":"CVE-2026-%d","severity":"Critical"}}`, 1000+i))
		}
		alias := `{"vulnerability":{"id":"GHSA-2222-3333-4445","severity":"Critical"},
			"relatedVulnerabilities":[{"id":"CVE-2026-1002"}]}`

		attachAll(s.Fixture, s.push("many", "1"), grypeScan("", strings.Join(matches, ",")))
		attachAll(s.Fixture, s.push("alias", "2"), grypeScan("", alias))

		if found, _ := findAll(s.Fixture, "severity=critical"); len(found.Vulnerabilities) != 120 {
			s.Errorf("the search counts the vulnerabilities %v, want 120", found.Vulnerabilities)
		}
		s.See(s.Nodes[0], "/-/find?severity=critical", 200, "", "Distinct vulnerabilities found: 120.")
	})
}
