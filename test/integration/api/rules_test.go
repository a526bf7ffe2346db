package api

import (
	"bytes"
	"fmt"
	"regexp"
	"slices"
	"testing"
	"time"

	"pier/test/kit/bubble"
	"pier/test/kit/tier"
)

func TestTableCoversEveryRuleAndPath(t *testing.T) {
	for _, r := range table {
		for _, p := range paths {
			isTested := slices.ContainsFunc(r.tests, func(c testCase) bool { return c.path == p })
			isExempt := r.exempt[p] != ""
			if isTested == isExempt {
				t.Errorf("%s, %s: the cell needs either a test or the reason why the rule doesn't apply", r.name, p)
			}
		}
	}
}

func TestEveryRuleHoldsOnEveryPath(t *testing.T) {
	for _, r := range table {
		bubble.Run(t, r.name, func(t *testing.T) {
			if r.name != "permissions" && r.name != "signatures" {
				tier.Full(t)
			}

			s := startSite(t)

			// A bubble can't have subtests, so each failure message names its test.
			for i, c := range r.tests {
				label := fmt.Sprintf("test %d (%s)", i+1, c.path)
				r.runControl(s.newTrial(label+" without the rule"), c)
				r.runWithRule(s.newTrial(label+" with the rule"), c)
			}
		})
	}
}

// runControl runs a test case without its rule, and expects success. This proves that a refusal in runWithRule is
// caused by the rule.
func (r row) runControl(tr *trial, c testCase) {
	c.state(tr)
	waitForCacheExpiry()
	if r.lift != nil {
		r.lift(tr)
	}

	if err := c.action(tr); err != nil {
		tr.errorf("the action failed, want success: %v", err)
	}

	waitForCacheExpiry()
	removeUpstream(tr)
}

// runWithRule checks that the rule refuses the action, and that the action neither changes nor reveals anything.
func (r row) runWithRule(tr *trial, c testCase) {
	c.state(tr)
	waitForCacheExpiry()
	c.rule(tr)
	tr.before = tr.snapshot()

	err := c.action(tr)
	if err == nil || !regexp.MustCompile("(?s)"+c.refusal).MatchString(err.Error()) {
		tr.errorf("the action returned %v, want an error that matches %q", err, c.refusal)
	}

	for _, secret := range [][]byte{tr.image.Manifest, tr.layer(), digestHeader(tr.image.Digest.String())} {
		if bytes.Contains(tr.received, secret) {
			tr.errorf("the refused action revealed a part of the image: %.100q", secret)
		}
	}

	waitForCacheExpiry()
	after := tr.snapshot()
	if !slices.Equal(after.tags, tr.before.tags) {
		tr.errorf("the refused action changed the tags from %q to %q", tr.before.tags, after.tags)
	}
	if !r.allowsUntagged && !slices.Equal(after.sizes, tr.before.sizes) {
		tr.errorf("the refused action changed the content from %q to %q", tr.before.sizes, after.sizes)
	}

	removeUpstream(tr)
}

// waitForCacheExpiry lets background downloads finish, and the upstream's cached responses expire.
func waitForCacheExpiry() { time.Sleep(2 * freshness) }
