package registries

import (
	"net/http"
	"strconv"
	"strings"
	"testing"

	"pier/api/client"
	"pier/test/kit/tier"
)

func TestEveryRegistryWorksWithEveryMethod(t *testing.T) {
	for _, p := range tier.Pick(profiles()[:2], profiles()) {
		withEachMethod(t, p, checkContract)
	}
}

// checkConnection runs the check behind `pier upstream test`.
func checkConnection(s *profileSite) {
	if s.method == importing {
		return
	}

	result, err := client.TestUpstream.Do(s.t.Context(), s.node.Control(), client.UpstreamName{Name: s.upstream})
	s.must(err)
	if result.Failure != "" {
		s.fatalf("the connection test failed: %s", result.Failure)
	}
}

// checkContract checks what must hold for every registry and every method.
func checkContract(s *profileSite) {
	checkConnection(s)

	// Requests for misspelled repositories must not affect an existing one, even if so many fail that it looks like an
	// upstream outage.
	tool := s.publish("team/tool", "latest")
	s.wantOnlyTheseReposToFail(tool, "taem/tool", "team/tol", "team/otol", "team/toool", "team/ttool")

	// A transfer must copy all tags, platforms and referrers of the selected repositories.
	patterns := []string{"team/app", "team/tool"}
	if s.hasCatalog {
		patterns = []string{"team/*"}
	}
	older := s.publish("team/app", "1.0")
	app := s.publishIndex("team/app", "latest")
	s.mustTransfer(patterns...)
	checkBlobHead(s, older)
	s.wantCurrent(older, app, tool)
	checkTagList(s, s.publish("team/app", "unpulled"))

	// Pier follows moved tags, even if its token expires on the way.
	app = s.publishIndex("team/app", "latest")
	tool = s.publish("team/tool", "latest")
	s.tokens.expireAt(strings.TrimPrefix(tagPath(tool.Image), "/v2"))
	s.mustTransfer(patterns...)
	s.wantCurrent(tool, app)
}

// checkBlobHead checks that a pull-through cache answers HEAD for a blob with the right size, before it has cached any
// manifest that lists the blob.
func checkBlobHead(s *profileSite, r release) {
	if s.method != pullThrough {
		return
	}

	blob := r.AnyBlob()
	blobPath := "/v2/" + s.withLocalName(r.Image).Repo + "/blobs/" + blob.String()
	_, response, err := s.node.Want(http.StatusOK, http.MethodHead, blobPath, nil)
	s.must(err)

	if want := int64(len(r.Blobs[blob])); response.ContentLength != want {
		s.fatalf("HEAD %s: got the size %d, want %d", blobPath, response.ContentLength, want)
	}
}

// checkTagList checks that a pull-through cache lists a tag that only the upstream has.
func checkTagList(s *profileSite, r release) {
	if s.method != pullThrough {
		return
	}

	list, _, err := s.node.Want(http.StatusOK, http.MethodGet, "/v2/"+s.withLocalName(r.Image).Repo+"/tags/list", nil)
	s.must(err)
	if !strings.Contains(string(list), strconv.Quote(r.Tag)) {
		s.fatalf("the tag %s is missing from %s", r.Tag, list)
	}
}

// These invented registries fail the ping, HEAD requests and the referrers API, all with the same status.
func TestTransfersWorkWithoutPingHeadOrReferrersAPI(t *testing.T) {
	for _, status := range tier.Pick([]int{405}, []int{401, 403, 404, 405, 429, 500}) {
		isTemporary := status == http.StatusTooManyRequests || status == http.StatusInternalServerError
		p := profile{name: strconv.Itoa(status), fallbackTags: true, referrersUncertain: isTemporary}
		p.traits = []trait{
			onRequestKind(ping, failWith(status)),
			// Private ECR responds to expired credentials with 403 (rules_img#715).
			bearer{realm: "/token", onBadToken: failWith(http.StatusForbidden)}.authenticate,
			onRequestKind(anyHead, failWith(status)),
			onRequestKind(referrers, failWith(status)),
		}
		withEachMethod(t, p, checkContract)
	}
}

func TestUnlistedReferrersAreReported(t *testing.T) {
	p := profile{name: "500", traits: []trait{onRequestKind(referrers, failWith(http.StatusInternalServerError))}}

	withEachMethod(t, p, func(s *profileSite) {
		app := s.publish("team/app", "latest")
		result := s.transfer(app.Repo)
		s.wantCurrent(app)

		if s.method != pullThrough && !strings.Contains(result.text, "referrers") {
			s.fatalf("the report doesn't mention the referrers: %s", result.text)
		}
	})
}

// GitHub limits requests by owner, so one popular repository can get 429 while the others work (trivy-db#442).
func TestRateLimitedRepositoryDoesNotAffectOthers(t *testing.T) {
	p := github()
	p.traits = append(p.traits, onPath("/v2/scanner/db/manifests/latest", failWith(http.StatusTooManyRequests)))

	withEachMethod(t, p, func(s *profileSite) {
		busy := s.publish("scanner/db", "latest")
		s.wantOnlyTheseReposToFail(s.publish("team/app", "latest"), busy.Repo)
	})
}

func TestOldImageIsServedWhileThePullLimitIsUsedUp(t *testing.T) {
	withEachMethod(t, dockerHub(), func(s *profileSite) {
		old := s.publishIndex("library/app", "latest")
		s.mustTransfer(old.Repo)
		s.wantCurrent(old)

		// An unchanged tag needs only a HEAD request, which works without any pulls left.
		s.limitUsedUp.Store(true)
		s.mustTransfer(old.Repo)
		s.wantCurrent(old)

		// Move the tag at the upstream. The rate limit keeps Pier from downloading the new image, so it must keep serving the
		// old one.
		current := s.publishIndex("library/app", "latest")
		result := s.transfer(current.Repo)
		if s.method != pullThrough && len(result.failures) == 0 {
			s.fatalf("the rate-limited transfer reported %s, want a failure", result.text)
		}
		s.wantServed(old)

		s.renewLimit()
		s.mustTransfer(current.Repo)
		s.wantCurrent(current)
	})
}
