package admin

import (
	"strings"

	"github.com/opencontainers/go-digest"

	"pier/fsm"
)

// attachmentTags are the endings of the tags under which clients attach content to an image, and their meanings. Such
// a tag begins with the image's digest, with a hyphen for the colon.
var attachmentTags = []struct{ suffix, kind string }{
	{".sig", "signature"}, {".att", "attestation"}, {".sbom", "sbom"}, {"", "referrers"},
}

// isFolded reports whether a tag attaches content to an image that the repository has.
func (rs Repositories) isFolded(repo fsm.Repo, t fsm.Tag) bool {
	for _, a := range attachmentTags {
		name, ok := strings.CutSuffix(string(t), a.suffix)
		if d, err := fsm.ParseDigest(strings.Replace(name, "-", ":", 1)); ok && err == nil {
			_, err := rs.state.StatManifest(repo, d)
			return err == nil
		}
	}
	return false
}

// attached returns the kinds of content that tags attach to an image.
func (rs Repositories) attached(repo fsm.Repo, d digest.Digest) (kinds []string) {
	for _, a := range attachmentTags {
		if _, err := rs.state.ResolveTag(repo, fsm.Tag(strings.Replace(d.String(), ":", "-", 1)+a.suffix)); err == nil {
			kinds = append(kinds, a.kind)
		}
	}
	return kinds
}

// maxOtherTags is how many other tags of an image a history shows.
const maxOtherTags = 10

// otherTags returns the tags that point at an image now, without one of them.
func (rs Repositories) otherTags(repo fsm.Repo, d digest.Digest, without fsm.Tag) (out []string) {
	tags, _ := rs.state.TagsOf(repo, d, maxOtherTags+1) // the history is useful without them
	for _, t := range tags {
		if t != without && len(out) < maxOtherTags {
			out = append(out, string(t))
		}
	}
	return out
}
