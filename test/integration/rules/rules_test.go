package rules

import (
	"bytes"
	"fmt"
	"regexp"
	"slices"
	"testing"
	"time"

	"pier/test/kit/bubble"
	"pier/test/kit/harness"
)

func TestMain(m *testing.M) { harness.Main(m) }

func TestTableIsComplete(t *testing.T) {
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

func TestRules(t *testing.T) {
	for _, r := range table {
		bubble.Run(t, r.name, func(t *testing.T) {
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

// runControl checks that nothing but the rule stands in the way of the action.
func (r row) runControl(tr *trial, c testCase) {
	c.state(tr)
	settle()
	if r.lift != nil {
		r.lift(tr)
	}

	if err := c.action(tr); err != nil {
		tr.errorf("%v", err)
	}

	settle()
	removeUpstream(tr)
}

func (r row) runWithRule(tr *trial, c testCase) {
	c.state(tr)
	settle()
	c.rule(tr)
	tr.before = tr.snapshot()

	err := c.action(tr)
	if err == nil || !regexp.MustCompile("(?s)"+c.refusal).MatchString(err.Error()) {
		tr.errorf("got the error %v, want %q", err, c.refusal)
	}

	for _, secret := range [][]byte{tr.image.Manifest, tr.layer(), digestHeader(tr.image.Digest.String())} {
		if bytes.Contains(tr.received, secret) {
			tr.errorf("the user has received %.100q", secret)
		}
	}

	settle()
	after := tr.snapshot()
	if !slices.Equal(after.tags, tr.before.tags) {
		tr.errorf("the tags have changed from %q to %q", tr.before.tags, after.tags)
	}
	if !r.allowsUntagged && !slices.Equal(after.sizes, tr.before.sizes) {
		tr.errorf("the content has changed from %q to %q", tr.before.sizes, after.sizes)
	}

	removeUpstream(tr)
}

// settle lets background downloads finish, and the upstream's cached responses expire.
func settle() { time.Sleep(2 * freshness) }
