package admin

import (
	"context"
	"slices"
	"strings"
	"sync"
	"time"

	"pier/api/client"
	"pier/images/mirror"
	"pier/internal/outcome"
	"pier/internal/shell"
)

const (
	// upstreamTimeout limits the connection test of an upstream, so that this node can respond within doctorTimeout.
	upstreamTimeout = 5 * time.Second
	// recentFailure is how long doctor keeps reporting a failed request to an upstream that passes the connection
	// test. The test alone would miss an upstream that is rate-limiting pulls.
	recentFailure = 10 * time.Minute
)

// checkReach tests this node's connection to every upstream that isn't set to offline, and reports the quotas that keep
// it from storing their images.
func (us upstreams) checkReach(ctx context.Context) []client.Finding {
	ctx, cancel := context.WithTimeout(ctx, upstreamTimeout)
	defer cancel()

	activity := us.mirror.Activity()
	all := us.mirror.Upstreams()
	findings := make([][]client.Finding, len(all))

	var tests sync.WaitGroup
	for i, upstream := range all {
		if upstream.Offline {
			continue
		}

		tests.Go(func() {
			finding := us.checkUpstream(ctx, upstream, activity[upstream.Name])
			findings[i] = append([]client.Finding{finding}, us.checkHelper(ctx, upstream)...)
		})
	}

	tests.Wait()
	return append(slices.Concat(findings...), us.checkQuotas()...)
}

// checkUpstream warns if an upstream fails the connection test, or if it or some of its repositories failed recently.
func (us upstreams) checkUpstream(ctx context.Context, u mirror.Upstream, activity mirror.Activity) client.Finding {
	// Test an unsaved copy of the settings, so that a successful test doesn't reset the upstream's backoff.
	failure := us.ping(ctx, u.Draft()).Failure
	if failure == "" && time.Since(activity.Contact.Time) < recentFailure {
		failure = activity.Contact.Failure
	}

	check := client.CheckName(outcome.Upstream.With(u.Name))
	if failure == "" && len(activity.Failing) > 0 {
		first := activity.Failing[0]
		return client.Warning(check,
			client.Textf("the upstream %s fails for some repositories, such as %s: %s", u.Name, first.Name, first.Reason),
			client.Textf("only their cached images can be pulled; `pier upstream ls %s` lists them",
				shell.Quote(u.Name)))
	}
	if failure == "" {
		return client.Fine(check, "the upstream is reachable from this node")
	}
	return client.Warning(check,
		client.Textf("the upstream %s fails: %s", u.Name, failure),
		client.Textf("only cached images can be pulled; "+
			"check the network and the credentials, then run `pier upstream test %s`", shell.Quote(u.Name)))
}

// checkHelper tests this node's credential helper for an upstream, if it has one.
func (us upstreams) checkHelper(ctx context.Context, u mirror.Upstream) []client.Finding {
	// If the connection test has used up the time, the helper can't be judged.
	helper := us.mirror.CredentialHelper(u)
	if helper == nil || ctx.Err() != nil {
		return nil
	}

	check := client.CredentialsCheck.With(u.Name)
	if u.User != "" {
		return []client.Finding{client.Warning(check,
			client.Textf("the credential helper is not used, because the upstream %s has a user", u.Name),
			client.Textf("remove the helper, or run `pier upstream set %s --user ''`", shell.Quote(u.Name)))}
	}

	if err := helper.Check(ctx); err != nil {
		return []client.Finding{client.Warning(check,
			client.Textf("the upstream %s has no credentials: %s", u.Name, err.Error()),
			client.Textf("run `echo HOST | PROGRAM get` as the node's user to see the helper's message"))}
	}
	return []client.Finding{client.Fine(check, "the credential helper works")}
}

// checkSyncRuns warns about upstreams whose last sync run didn't copy all images, or had a pattern that selected
// nothing.
func (us upstreams) checkSyncRuns(ctx context.Context) []client.Finding {
	all, _ := us.list(ctx) // If the state can't be read, other checks report it.

	var findings []client.Finding
	for _, upstream := range all {
		if upstream.LastPass != nil {
			findings = append(findings, checkSyncRun(upstream.Name, *upstream.LastPass)...)
		}
	}
	return findings
}

func checkSyncRun(upstream string, run client.Pass) []client.Finding {
	check := client.CopyCheck.With(upstream)

	var findings []client.Finding
	if !run.Complete() {
		findings = append(findings, client.Warning(check,
			client.Textf("the last sync from the upstream %s is incomplete", upstream),
			client.Textf("`pier upstream ls %s` shows which images are missing, and why", shell.Quote(upstream))))
	}

	var unmatched []string
	for _, note := range run.Notes {
		if mirror.NamesUnmatchedPattern(note.Text) {
			unmatched = append(unmatched, note.Image)
		}
	}
	if len(unmatched) > 0 {
		findings = append(findings, client.Warning(check,
			client.Textf("in the last sync from the upstream %s, these patterns selected nothing: %s",
				upstream, strings.Join(unmatched, ", ")),
			client.Textf("correct or remove them with `pier upstream set %s`, "+
				"or check that the upstream lists its repositories for this user", shell.Quote(upstream))))
	}

	if len(findings) == 0 {
		return []client.Finding{client.Fine(check, "the last sync is complete")}
	}
	return findings
}

// checkExcluded warns about mirrored repositories that take up space, although their upstream's settings keep them
// from being pulled.
func (us upstreams) checkExcluded() []client.Finding {
	var findings []client.Finding
	for _, upstream := range us.mirror.Upstreams() {
		excluded, _ := us.mirror.Excluded(upstream, 1) // If the state can't be read, other checks report it.
		if len(excluded) == 0 {
			continue
		}

		findings = append(findings, client.Warning(client.AllowCheck.With(upstream.Name),
			client.Textf("the upstream %s doesn't allow stored repositories, such as %s", upstream.Name, string(excluded[0])),
			client.Textf("they can't be pulled; allow them again, or delete them with `pier repo rm`")))
	}
	return findings
}

// checkAllowPatterns warns about the ambiguous patterns that earlier versions accepted in allow lists.
func (us upstreams) checkAllowPatterns() []client.Finding {
	var findings []client.Finding
	for _, upstream := range us.mirror.Upstreams() {
		if ambiguous := upstream.AmbiguousPatterns(); len(ambiguous) > 0 {
			findings = append(findings, client.Warning(client.AllowPatternCheck.With(upstream.Name),
				client.Textf("the allow list of %s may allow too much, because %s begins with the upstream's prefix",
					upstream.Name, ambiguous[0]),
				client.Textf("leave the prefix out, or write it twice if the names at the upstream begin with it too")))
		}
	}
	return findings
}

// checkQuotas warns about quotas under which this node has recently been unable to store mirrored images.
func (us upstreams) checkQuotas() []client.Finding {
	var findings []client.Finding
	for _, pattern := range us.mirror.FullQuotas(recentFailure) {
		findings = append(findings, client.Warning(client.QuotaCheck.With(pattern),
			client.Textf("mirrored images don't fit in the quota of %s, and too few layers can be evicted", pattern),
			client.Textf("new images can't be cached; raise the quota, or delete images and run `pier storage gc --now`; "+
				"add --untagged to remove replaced images too")))
	}
	return findings
}
