package simulation

import (
	"encoding/json"
	"fmt"
	"net/http"
	"strings"

	v1 "github.com/opencontainers/image-spec/specs-go/v1"

	"pier/api/client"
	"pier/test/kit/harness"
)

// scanPushedImage scans a new image, and has the scanner try to move its tag.
func scanPushedImage(s *simulation) bool {
	img := newImage(s.newName("team/scanned"), "latest")
	if s.push(s.anyNode(), img) != nil {
		return false
	}
	_, scanned := s.scanTwice(img)

	via := s.anyNode()
	if via.registry.As(s.scanner).Push(newImage(img.Repo, img.Tag)) == nil {
		s.failf("%s let the scanner move the tag %s, although it has no push permission", via, nameOf(img))
	}
	return scanned
}

// scanMirroredImage scans a cached image. Its repository must stay mirrored, and its report must survive all later
// faults, because the upstream can't supply it.
func scanMirroredImage(s *simulation) bool {
	img := newImage(s.newName("hub/scanned"), "latest")
	if s.cache(img) != nil {
		return false
	}

	result, scanned := s.scanTwice(img)
	if scanned {
		s.hub.irreplaceable = append(s.hub.irreplaceable, result)
	}

	via := s.anyNode()
	if via.registry.Push(newImage(img.Repo, img.Tag)) == nil {
		s.failf("%s accepted a push to the mirrored tag %s after a scan, want a refusal", via, nameOf(img))
	}
	return scanned
}

// releaseThroughGate releases a scanned image. Once a report with a critical finding has been acknowledged, no node may
// accept another release tag, until the finding is on the allowlist.
func releaseThroughGate(s *simulation) bool {
	img := newImage(s.newName("team/gated"), "candidate")
	gate := client.Policy{Pattern: img.Repo, ScannedTags: []string{"v*"}, FailOn: "critical"}
	if call(s, s.anyNode(), client.SetPolicy, gate) != nil || s.push(s.anyNode(), img) != nil {
		return false
	}

	img.Tag = "v1"
	s.pushForbidden(img, "releases an image without a scan")
	if _, scanned := s.scanTwice(img); !scanned || s.push(s.anyNode(), img) != nil {
		return false
	}

	if _, err := s.reportCritical(img, "CVE-1"); err != nil {
		return false
	}

	img.Tag = "v2"
	s.pushForbidden(img, "releases an image with a critical finding")

	key := client.AllowlistKey{ID: "CVE-1", Pattern: img.Repo}
	entry := client.AllowlistEntry{AllowlistKey: key, Reason: "never called", Expires: "90d"}
	return call(s, s.anyNode(), client.AddAllowlistEntry, entry) == nil && s.push(s.anyNode(), img) == nil
}

// dismissedFinding is the vulnerability that announceFindings puts on the allowlist.
const dismissedFinding = "CVE-DISMISSED"

// announceFindings scans an image several times. The webhook must announce each new finding in an acknowledged report,
// apart from the one on the allowlist, and then the first fix.
func announceFindings(s *simulation) bool {
	// A cluster that is still being upgraded refuses the subscription, and a restore can undo it.
	types := []string{"image.pushed", "tag.deleted", client.EventVulnerable}
	if call(s, s.anyNode(), client.SetWebhook, client.WebhookRequest{Name: webhookName, Types: &types}) != nil {
		return false
	}

	img := newImage(s.newName("team/vulnerable"), "latest")
	key := client.AllowlistKey{ID: dismissedFinding, Pattern: img.Repo}
	entry := client.AllowlistEntry{AllowlistKey: key, Reason: "never called", Expires: "90d"}
	if s.push(s.anyNode(), img) != nil || call(s, s.anyNode(), client.AddAllowlistEntry, entry) != nil {
		return false
	}

	for _, id := range []string{"CVE-1", dismissedFinding, "CVE-2"} {
		result, err := s.reportCritical(img, id)
		if err != nil {
			return false
		}
		if id != dismissedFinding {
			s.receiver.expectFinding(result, id)
		}
	}

	result, err := s.reportCritical(img, "CVE-2", "1.1")
	if err == nil {
		s.receiver.expectFinding(result, "CVE-2")
	}
	return err == nil
}

// reportCritical attaches a report with one critical finding, which the given versions fix.
func (s *simulation) reportCritical(img image, id string, fixed ...string) (result image, err error) {
	const format = `{"descriptor":{"name":"grype"},"matches":[
		{"vulnerability":{"id":%q,"severity":"Critical","fix":{"versions":%q}}}]}`
	result = harness.NewAttachment(img, "application/vnd.grype.report+json", fmt.Appendf(nil, format, id, fixed))

	via := s.anyNode()
	err = via.registry.As(s.scanner).Push(result)
	s.notef("report %s in %s via %s: %s", id, nameOf(img), via, outcome(err))
	return result, err
}

// repeatRefusedRelease pushes a new image straight to a release tag. The refused image must stay for the scanner, and
// the gate must accept the same push after the scan.
func repeatRefusedRelease(s *simulation) bool {
	img := newImage(s.newName("team/refused"), "v1")
	return s.passGate(img,
		func() error { return s.anyNode().registry.Push(img) },
		func() error { return s.push(s.anyNode(), img) })
}

// pullThroughQuarantine pulls a mirrored tag that requires a scan. Pier must serve the tag only after the scan.
func pullThroughQuarantine(s *simulation) bool {
	img := newImage(s.newName("hub/quarantined"), "v1")
	s.hub.publish(img)

	pull := func() error {
		_, _, err := s.anyNode().registry.Want(http.StatusOK, http.MethodGet, "/v2/"+img.Repo+"/manifests/v1", nil)
		return err
	}
	return s.passGate(img, pull, pull)
}

// passGate sets a policy that requires scans, and requests a new image's tag before and after its scan. Faults may make
// any step fail, but the policy must refuse only the first request.
func (s *simulation) passGate(img image, first, retry func() error) bool {
	gate := client.Policy{Pattern: img.Repo, ScannedTags: []string{"v*"}, FailOn: "critical"}
	if call(s, s.anyNode(), client.SetPolicy, gate) != nil {
		return false
	}
	isRefusal := func(err error) bool { return err != nil && strings.Contains(err.Error(), "recent, complete scan") }

	err := first()
	s.notef("ask for %s before its scan: %s", nameOf(img), outcome(err))
	if err == nil {
		s.failf("the request for %s succeeded before any scan, want a refusal by the scan policy", nameOf(img))
	}
	if !isRefusal(err) {
		return false
	}
	if _, scanned := s.scanTwice(img); !scanned {
		return false
	}

	err = retry()
	s.notef("ask for %s after its scan: %s", nameOf(img), outcome(err))
	if isRefusal(err) {
		s.failf("the scan policy refused %s although its scan is clean: %v", nameOf(img), err)
	}
	return err == nil
}

// scanTwice attaches two reports through random nodes. If both are acknowledged, it returns the second one, which must
// have replaced the first.
func (s *simulation) scanTwice(img image) (result image, ok bool) {
	for range 2 {
		via := s.anyNode()
		result = harness.NewReport(img)

		err := via.registry.As(s.scanner).Push(result)
		s.notef("attach a report to %s via %s: %s", nameOf(img), via, outcome(err))
		if err != nil {
			return image{}, false
		}
		s.checkReplicas(result, s.nodes, s.writeQuorum(), "when the report was acknowledged")
	}

	via := s.anyNode()
	path := "/v2/" + img.Repo + "/referrers/" + img.Digest.String()
	body, _, err := via.registry.As(s.scanner).Want(http.StatusOK, http.MethodGet, path, nil)
	if err != nil {
		return result, true
	}

	var listed v1.Index
	s.cluster.Must(json.Unmarshal(body, &listed))
	if len(listed.Manifests) != 1 || listed.Manifests[0].Digest != result.Digest {
		s.failf("%s lists the reports %s for %s, but the latest is %s", via, body, nameOf(img), result.Digest)
	}
	return result, true
}
