package admin

import (
	"context"
	"fmt"
	"math"
	"slices"
	"strings"

	"github.com/opencontainers/go-digest"

	"pier/api/access/httpguard"
	"pier/api/client"
	"pier/fsm"
	"pier/images"
	"pier/internal/oci"
	"pier/internal/pattern"
)

// Preview works out what deleting, purging or renaming a selection would affect, for both the command line and the web
// UI. The caller must be allowed to pull from the repository, and learns no more than a listing of its tags shows.
//
// Preview fails with status 400 if the request is invalid, and with fsm.ErrNameUnknown if it selects the tags of an
// unknown repository.
func (rs Repositories) Preview(
	ctx context.Context, s *httpguard.Session, in client.PreviewRequest,
) (client.Preview, error) {
	digests, err := parsePreviewedImages(in.Digests)
	if err != nil {
		return client.Preview{}, err
	}

	p := previewer{state: rs.state, session: s, repo: oci.Repo(in.Repository)}
	p.result.Affected = []client.Affected{}

	p.usage, err = rs.images.Catalog.Usage(s, p.repo)
	if err != nil {
		return client.Preview{}, err
	}

	_, p.rules, err = rs.state.PoliciesOf(p.repo)
	if err != nil {
		return client.Preview{}, err
	}

	p.binding, err = images.BindingRules(rs.state, s.Who(), p.repo)
	if err != nil {
		return client.Preview{}, err
	}

	switch {
	case in.Tag != "":
		err = p.addTags(ctx, in.Tag, digests)
	case len(digests) > 0:
		if err := p.addImages(digests); err != nil {
			return client.Preview{}, err
		}
		err = rs.addLostSignatures(ctx, s, &p.result, p.repo, digests)
	default:
		if err := p.addTags(ctx, "*", nil); err != nil {
			return client.Preview{}, err
		}
		err = p.addUntagged()
	}

	return p.result, err
}

// PreviewWithEarlier is like Preview, but also searches for the earlier images that a purge would leave.
func (rs Repositories) PreviewWithEarlier(
	ctx context.Context, s *httpguard.Session, in client.PreviewRequest,
) (client.Preview, error) {
	preview, err := rs.Preview(ctx, s, in)
	if err != nil {
		return client.Preview{}, err
	}

	repo := oci.Repo(in.Repository)
	if !s.SeesInUse() {
		s.Warn(inUseNeedsLogin)
	}

	digests := strings.Fields(in.Digests)
	if len(digests) != 1 || in.Tag != "" || !s.MayAdmin(repo) {
		return preview, nil
	}

	earlier, err := rs.images.Catalog.EarlierImages(repo, digest.Digest(digests[0]))
	preview.Earlier = clientEarlier(repo, earlier)
	return preview, err
}

// addLostSignatures adds the tags that would lose a signature with the given images. Only callers who may delete are
// told, because others might not be allowed to see those images.
func (rs Repositories) addLostSignatures(
	ctx context.Context, s *httpguard.Session, preview *client.Preview, repo oci.Repo, digests []digest.Digest,
) error {
	if !s.MayDelete(repo) {
		return nil
	}

	lost, err := rs.images.Builds.LosingSignatures(ctx, s.Who(), repo, digests)
	preview.LosingSignature = toStrings(lost.Tags)

	// An unreadable layer must not keep anybody from deleting an image.
	if unknown := lost.Unknown; len(unknown) > 0 {
		preview.MayLoseSignature = toStrings(unknown)
		s.Warn(fmt.Sprintf("it is unknown whether other images would lose a signature, because not all of their "+
			"signatures can be read (%d, such as %s@%s)", len(unknown), repo, unknown[0]))
	}
	return err
}

// parsePreviewedImages returns the distinct digests in a space-separated list.
func parsePreviewedImages(list string) ([]digest.Digest, error) {
	var digests []digest.Digest

	for text := range strings.FieldsSeq(list) {
		d, err := oci.ParseDigest(text)
		if err != nil {
			return nil, err
		}
		if !slices.Contains(digests, d) {
			digests = append(digests, d)
		}
	}

	if len(digests) > client.MaxPreviewedImages {
		return nil, invalidf("select at most %d images at a time", client.MaxPreviewedImages)
	}
	return digests, nil
}

// previewer collects the preview for one repository.
type previewer struct {
	state   *fsm.State
	session *httpguard.Session
	repo    oci.Repo
	usage   images.Usage
	rules   fsm.Policy
	binding fsm.Policy // the rules that the caller may not override
	result  client.Preview
}

// addTags adds the tags that match a pattern. If digests isn't empty, a tag must also point at one of them.
func (p *previewer) addTags(ctx context.Context, glob string, digests []digest.Digest) error {
	if err := pattern.CheckTag(glob); err != nil {
		return invalid(err)
	}

	for cursor := ""; ctx.Err() == nil; {
		tags, next, err := p.state.MatchingTags(p.repo, glob, cursor, pageSize)
		if err != nil {
			return err
		}

		for _, tag := range tags {
			if len(digests) == 0 || slices.Contains(digests, tag.Digest) {
				p.add(tag.Tag, tag.Digest)
			}
		}

		if next == "" {
			return nil
		}
		cursor = next
	}

	return ctx.Err()
}

// addImages adds every tag of the images, and the images that have no tag.
func (p *previewer) addImages(digests []digest.Digest) error {
	for _, d := range digests {
		tags, err := p.state.TagsOf(p.repo, d, math.MaxInt32)
		if err != nil {
			return err
		}

		tags = slices.DeleteFunc(tags, p.hides)
		if len(tags) == 0 {
			tags = []oci.Tag{""}
		}

		for _, tag := range tags {
			p.add(tag, d)
		}
	}

	return nil
}

// addUntagged adds the images that run although they have no tag. Their digests are only for callers that may push.
func (p *previewer) addUntagged() error {
	if !p.session.MayPush(p.repo) {
		return nil
	}

	untagged, err := p.usage.Untagged(p.state, p.repo)
	for _, image := range untagged {
		p.add("", image.Digest)
	}
	return err
}

// add adds a tag unless it is hidden. An empty tag stands for the image itself.
func (p *previewer) add(tag oci.Tag, d digest.Digest) {
	if p.hides(tag) {
		return
	}

	if tag != "" && p.binding.IsImmutable(tag) {
		p.result.Locked = true
	}

	p.result.Add(client.Affected{
		Tag:       string(tag),
		Digest:    d.String(),
		InUse:     clientUses(p.usage.Of(p.repo, tag, d)),
		Immutable: tag != "" && p.rules.IsImmutable(tag),
	})
}

func (p *previewer) hides(tag oci.Tag) bool { return p.session.HidesTag(p.repo, tag) }
