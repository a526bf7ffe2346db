package images

import (
	"context"
	"errors"

	"github.com/opencontainers/go-digest"

	"pier/fsm"
	"pier/images/inspect"
	"pier/images/propose"
	"pier/internal/oci"
)

// Two kinds of pushes may only attach something to an existing image: those to a mirrored repository, and those of a
// caller who has the scan permission but not the push permission.

// CheckUpload returns an error if the repository accepts neither an image nor an attachment from the caller. It lets a
// handler refuse content before the client has sent it. The errors are those of Mirrors.CheckPush and
// GuardedLog.Wait, and fsm.ErrNameUnknown.
func (g *Gate) CheckUpload(ctx context.Context, caller propose.Caller, repo oci.Repo) error {
	check := func() error {
		if caller.Scanning {
			if _, err := g.state.RepoInfo(repo); err != nil {
				return err
			}
		}
		return g.checkAcceptsAttachments(ctx, repo)
	}
	if check() == nil {
		return nil
	}

	// The repository may have just been created through another node.
	if _, err := g.log.Wait(ctx, caller, propose.LatestOrStale); err != nil {
		return err
	}
	return check()
}

func (g *Gate) isMirrored(repo oci.Repo) bool { return g.mirrors().UpstreamOf(repo) != nil }

func (g *Gate) checkAcceptsAttachments(ctx context.Context, repo oci.Repo) error {
	if g.isMirrored(repo) {
		return nil
	}
	return g.mirrors().CheckPush(ctx, repo)
}

// checkAttachment is the part of checkRules for the manifest or a blob of an attachment.
func (g *Gate) checkAttachment(ctx context.Context, caller propose.Caller, content Reference) error {
	if err := g.checkAcceptsAttachments(ctx, content.Repo); err != nil {
		return err
	}
	return g.mirrors().CheckBlocked(caller, content.Repo, content.Digest)
}

// checkOrdinaryPush returns an error if the caller may push nothing but attachments to the repository.
func (g *Gate) checkOrdinaryPush(ctx context.Context, caller propose.Caller, repo oci.Repo) error {
	if caller.IsScanner(repo) {
		return refuse(Forbidden, "%s has no push permission on %s; the scan permission only allows attaching an SBOM "+
			"or a report to an image, by digest", caller.Name, repo)
	}
	return g.mirrors().CheckPush(ctx, repo)
}

// onlyAttaches reports whether the caller's blobs and attachments are stored with fsm.LinkAttachmentBlob and
// fsm.Attach.
func (g *Gate) onlyAttaches(caller propose.Caller, repo oci.Repo) bool {
	return caller.PushesResults(repo) || g.isMirrored(repo)
}

// reserveQuota is like Mirrors.ReserveQuota, but leaves it to the state machine to refuse the result of a scan.
func (g *Gate) reserveQuota(
	ctx context.Context, caller propose.Caller, repo oci.Repo, d digest.Digest, size int64,
) (release func(), err error) {
	release, err = g.mirrors().ReserveQuota(ctx, repo, d, size)
	if errors.Is(err, fsm.ErrQuota) && caller.PushesResults(repo) {
		return func() {}, nil
	}
	return release, err
}

// link adds an uploaded blob to its repository.
func (b *Blobs) link(ctx context.Context, caller propose.Caller, cmd fsm.LinkBlob) error {
	// Another node may have accepted the upload for a mirrored repository that this node doesn't know yet.
	if caller.Relayed {
		if err := b.gate.CheckUpload(ctx, caller, cmd.Repo); err != nil {
			return err
		}
	}

	if !b.gate.onlyAttaches(caller, cmd.Repo) {
		return b.propose(ctx, caller, cmd)
	}

	release, err := b.gate.reserveQuota(ctx, caller, cmd.Repo, cmd.Digest, cmd.Size)
	if err != nil {
		return err
	}
	defer release()

	return b.propose(ctx, caller, fsm.LinkAttachmentBlob{Link: cmd})
}

// attach is the part of Put for an attachment in a mirrored repository, and for the result of a scan.
func (m *Manifests) attach(
	ctx context.Context, caller propose.Caller, cmd fsm.PutManifest, parsed oci.Parsed, isCopy bool,
) (fsm.PutManifestResult, error) {
	// The subject, the blobs and the attachments to replace may all have been pushed through other nodes.
	if err := m.log.WaitLatest(ctx, caller); err != nil {
		return fsm.PutManifestResult{}, err
	}

	admitting := inspect.WithBudget(ctx)
	manifest, err := m.checkAttachable(admitting, caller, cmd, parsed)
	if err != nil {
		return fsm.PutManifestResult{}, err
	}

	admitted, err := m.scans.admitResult(admitting, caller, cmd, manifest)
	if err != nil {
		return fsm.PutManifestResult{}, err
	}

	release, err := m.gate.reserveQuota(ctx, caller, cmd.Repo, cmd.Digest, parsed.Size)
	if err != nil {
		return fsm.PutManifestResult{}, err
	}
	defer release()

	return m.replicateAndStore(ctx, caller, cmd, parsed, isCopy, func(put fsm.PutManifest) fsm.Command {
		admitted.Attach.Put = put
		if !caller.PushesResults(cmd.Repo) {
			return admitted.Attach
		}
		return admitted
	})
}

// checkAttachable checks that a manifest's subject and blobs are stored, and that it can't be run as a container. It
// returns the decoded manifest.
func (m *Manifests) checkAttachable(
	ctx context.Context, caller propose.Caller, cmd fsm.PutManifest, parsed oci.Parsed,
) (inspect.Manifest, error) {
	_, err := m.state.StatManifest(cmd.Repo, parsed.Subject)
	if IsUnknown(err) {
		return inspect.Manifest{}, refuse(NotFound,
			"the subject %s@%s isn't stored here; pull or push the image before you attach to it", cmd.Repo, parsed.Subject)
	}
	if err != nil {
		return inspect.Manifest{}, err
	}

	if parsed.MediaType != oci.TypeOCIManifest || parsed.Size > inspect.MaxListed {
		return inspect.Manifest{}, refuse(Forbidden,
			"this attachment in %s must be an OCI image manifest of at most %d KiB", cmd.Repo, inspect.MaxListed>>10)
	}

	if err := m.completeReferences(ctx, caller, cmd.Repo, parsed); err != nil {
		return inspect.Manifest{}, err
	}

	manifest, err := inspect.DecodeManifest(cmd.Body)
	if err != nil {
		return inspect.Manifest{}, refuse(Forbidden, "%s doesn't accept the manifest as an attachment: %v", cmd.Repo, err)
	}

	// Unlike the exemption from a signature policy, this rule admits binary files.
	check := m.signatures.newCheck(ctx, caller, cmd.Repo, nil)
	isNoImage, err := check.isNoImage(ctx, manifest, parsed.MediaType, inspect.FormatUnknown)
	if err := IgnoreUnknown(ignoreBudget(err)); err != nil {
		return inspect.Manifest{}, err
	}
	if !isNoImage {
		return inspect.Manifest{}, refuse(Forbidden, "the manifest could be run as a container, so %s doesn't accept "+
			"it as an attachment; give it an empty configuration, as `oras attach` does", cmd.Repo)
	}

	return manifest, nil
}

// completeReferences returns the errors of fsm.State.References. In a mirrored repository, it first fetches the blobs
// that are missing: a client skips the upload of a blob that the upstream has, such as the empty configuration.
func (m *Manifests) completeReferences(
	ctx context.Context, caller propose.Caller, repo oci.Repo, parsed oci.Parsed,
) error {
	_, err := m.state.References(repo, parsed)
	missing, isMissing := errors.AsType[*fsm.MissingError](err)
	upstream := m.gate.mirrors().UpstreamOf(repo)
	if !isMissing || upstream == nil || caller.Scans(repo) {
		return err
	}

	for _, d := range missing.Digests {
		_, err := upstream.FetchBlob(ctx, d, maxTextBytes)
		if IsUnknown(err) {
			break
		}
		if err != nil {
			return err
		}
	}

	_, err = m.references(ctx, caller, repo, parsed)
	return err
}
