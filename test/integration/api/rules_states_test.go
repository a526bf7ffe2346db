package api

import (
	"net/http"

	"pier/api/client"
)

// These are the initial states of ordinary repositories.

func empty(*trial) {}

// pushed pushes the image with its tag. A second image keeps the repository alive if the first is deleted.
func pushed(tr *trial) {
	tr.must(tr.owner.Push(withRepoAndTag(tr.old, tr.repo, "old")))
	tr.must(tr.owner.Push(tr.image))
}

// untagged pushes the image by its digest only.
func untagged(tr *trial) {
	tr.must(tr.owner.Push(withRepoAndTag(tr.image, tr.repo, tr.image.Digest.String())))
}

// tagTaken gives the tag to the old image.
func tagTaken(tr *trial) {
	tr.must(tr.owner.Push(tr.old))
}

// replaced pushes the trial's image and then overwrites its tag, so that the image remains only in the tag's history.
func replaced(tr *trial) {
	tr.must(tr.owner.Push(tr.image))
	tagTaken(tr)
}

// trashed pushes the image, and then moves it to the trash.
func trashed(tr *trial) {
	pushed(tr)

	request := client.DeleteRequest{Repository: tr.repo, Digest: tr.image.Digest.String()}
	tr.must(client.DeleteImages.Run(tr.T.Context(), tr.operator, request))
}

func trashedAndReplaced(tr *trial) {
	trashed(tr)
	tagTaken(tr)
}

// elsewhere pushes the image to the other repository.
func elsewhere(tr *trial) {
	tr.must(tr.owner.Push(withRepoAndTag(tr.image, tr.other, tag)))
}

func pushedAndElsewhere(tr *trial) {
	tagTaken(tr)
	elsewhere(tr)
}

func trashedElsewhere(tr *trial) {
	elsewhere(tr)
	tr.must(client.DeleteRepository.Run(tr.T.Context(), tr.operator, client.RepositoryName{Repository: tr.other}))
}

// asReader extends a set-up function so that it also revokes the user's push and delete permissions.
func asReader(state func(*trial)) func(*trial) {
	return func(tr *trial) {
		state(tr)
		mayOnlyPull(tr)
	}
}

// withReportBlobs returns a state in which the blobs of the image's report have been uploaded.
func withReportBlobs(state func(*trial)) func(*trial) {
	return func(tr *trial) {
		state(tr)
		for d, blob := range tr.report().Blobs {
			tr.must(tr.owner.PushBlob(tr.repo, d, blob))
		}
	}
}

// These are the initial states of mirrored repositories.

// mirroredName extends a set-up function so that it first adds an upstream, and makes the trial use a mirrored
// repository.
func mirroredName(state func(*trial)) func(*trial) {
	return func(tr *trial) {
		addUpstream(tr)
		state(tr)
	}
}

func addUpstream(tr *trial) {
	settings := client.UpstreamSettings{"url": tr.hubURL, "fresh": freshness.String()}
	tr.must(client.AddUpstream.Run(tr.T.Context(), tr.operator, client.UpstreamRequest{Name: hubName, Settings: settings}))

	tr.hasUpstream = true
	tr.repo = hubName + "/" + tr.remote
	tr.requested = tr.repo
	tr.image.Repo = tr.repo
	tr.old.Repo = tr.repo
}

func removeUpstream(tr *trial) {
	if !tr.hasUpstream {
		return
	}

	tr.must(client.RemoveUpstream.Run(tr.T.Context(), tr.operator, client.UpstreamRemoval{Name: hubName, Force: true}))
	tr.hasUpstream = false
}

// published puts the image into the upstream only.
func published(tr *trial) {
	addUpstream(tr)
	tr.hub.Put(tr.remote, tag, tr.image.Manifest, tr.image.Blobs)
}

func publishedForAdmin(tr *trial) {
	published(tr)

	grant := client.Grant{Subject: tr.login.Robot, Right: "admin", Pattern: "**"}
	tr.must(client.AddGrant.Run(tr.T.Context(), tr.operator, grant))
}

// cached puts the image into the upstream, and pulls it through Pier.
func cached(tr *trial) {
	published(tr)
	tr.must(tr.owner.Pull(tr.image))
}

func cachedWithoutLayers(tr *trial) {
	published(tr)
	tr.refreshTag()
}

// refreshTag makes Pier look the tag up at the upstream.
func (tr *trial) refreshTag() {
	_, _, err := tr.owner.Want(http.StatusOK, http.MethodGet, tr.manifestPath(tag), nil)
	tr.must(err)
}

// moved caches the old image under the tag, and then moves the upstream's tag to the new image.
func moved(tr *trial) {
	addUpstream(tr)
	tr.hub.Put(tr.remote, tag, tr.old.Manifest, tr.old.Blobs)
	tr.must(tr.owner.Pull(tr.old))
	tr.hub.Put(tr.remote, tag, tr.image.Manifest, tr.image.Blobs)
}

// movedAndCached moves a cached tag to a new image at the upstream, and caches the new image by digest only.
func movedAndCached(tr *trial) {
	moved(tr)
	tr.must(tr.owner.PullDigests(tr.image))
}

// movedAndWithdrawn moves a cached tag at the upstream and deletes the old image there, so that Pier can't evict its
// copy.
func movedAndWithdrawn(tr *trial) {
	moved(tr)
	waitForCacheExpiry()
	tr.hub.Delete(tr.remote, tr.old.Digest.String())
}

// movedAndDeleted moves a cached tag at the upstream, and then moves the mirrored repository to the trash.
func movedAndDeleted(tr *trial) {
	moved(tr)
	waitForCacheExpiry()
	tr.must(client.DeleteRepository.Run(tr.T.Context(), tr.operator, client.RepositoryName{Repository: tr.repo}))
}

// These functions put a rule into effect.

func mayOnlyPull(tr *trial) { tr.revoke(tr.repo, "delete", "push") }

func mayOnlyScan(tr *trial) {
	noAccess(tr)

	grant := client.Grant{Subject: tr.login.Robot, Right: "scan", Pattern: tr.repo}
	tr.must(client.AddGrant.Run(tr.T.Context(), tr.operator, grant))
}

func noAccess(tr *trial) { tr.revoke(tr.repo, "delete", "push", "pull") }

func notAdmin(tr *trial) { tr.revoke("**", "admin") }

func (tr *trial) revoke(pattern string, rights ...string) {
	for _, right := range rights {
		grant := client.Grant{Subject: tr.login.Robot, Right: right, Pattern: pattern}
		tr.must(client.RevokeGrant.Run(tr.T.Context(), tr.operator, grant))
	}
}

func immutable(tr *trial) { tr.setPolicy(client.Policy{Immutable: []string{tag}}) }

// fullQuota sets a quota that is too small even for a tag.
func fullQuota(tr *trial) { tr.setPolicy(client.Policy{Quota: 1000}) }

// signers requires the vendor's signature for pulls.
func signers(tr *trial) { tr.setPolicy(client.Policy{Signers: []string{"vendor"}}) }

func signedTags(tr *trial) {
	tr.setPolicy(client.Policy{Signers: []string{"vendor"}, SignedTags: []string{tag}})
}

func scannedTags(tr *trial) {
	tr.setPolicy(client.Policy{ScannedTags: []string{tag}, FailOn: "critical"})
}

func (tr *trial) setPolicy(policy client.Policy) {
	policy.Pattern = tr.repo
	tr.must(client.SetPolicy.Run(tr.T.Context(), tr.operator, policy))
}

// delayed makes Pier wait a day before it follows a tag that has moved at the upstream.
func delayed(tr *trial) {
	request := client.UpstreamRequest{Name: hubName, Settings: client.UpstreamSettings{"delay": "1d"}}
	tr.must(client.SetUpstream.Run(tr.T.Context(), tr.operator, request))
}

func purged(tr *trial) {
	request := client.PurgeRequest{Repository: tr.repo, Digest: tr.image.Digest.String()}
	tr.must(client.Purge.Run(tr.T.Context(), tr.operator, request))
}

// keepUpstream does nothing, because a repository is read-only for as long as it has an upstream.
func keepUpstream(*trial) {}

// useMirrorPort sends the user's registry requests to the mirror port, where repositories have their upstream names.
func useMirrorPort(tr *trial) {
	tr.registry = tr.registry.Over(tr.toMirrorPort)
	tr.requested = tr.remote
}
