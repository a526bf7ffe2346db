package mirror

import (
	"context"
	"fmt"
	"strings"

	"pier/fsm"
	"pier/images"
	"pier/images/transfer"
	"pier/internal/oci"
	"pier/internal/pattern"
)

// noteBlockedTags adds a note for each selected tag that a signature policy keeps clients from pulling. Such an image
// may well count as signed at the upstream, through an index that the sync doesn't select.
func (s *syncRun) noteBlockedTags(ctx context.Context, result *transfer.Result) {
	note := func(image, text string) {
		if len(result.Notes) < maxFailures {
			result.Notes = append(result.Notes, transfer.Note{Image: image, Text: text})
		} else {
			result.MoreNotes++
		}
	}

	for _, repo := range result.Names {
		if err := s.findBlockedTags(ctx, oci.Repo(repo), note); err != nil {
			note(repo, fmt.Sprintf("the signatures of its tags can't be checked: %.200s", err))
		}
	}
}

func (s *syncRun) findBlockedTags(ctx context.Context, repo oci.Repo, note func(image, text string)) error {
	rule, err := s.m.cfg.State.SignerRule(repo)
	if err != nil || len(rule.Signers) == 0 {
		return err
	}

	return s.m.cfg.State.EachTag(repo, func(tag fsm.TagAt) {
		isSelected := len(s.upstream.Tags) == 0 || pattern.MatchTag(string(tag.Tag), s.upstream.Tags...)
		isAttachment := transfer.Image{Tag: string(tag.Tag)}.IsAttachment()
		if !isSelected || isAttachment || ctx.Err() != nil {
			return
		}

		name := fmt.Sprintf("%s:%s", repo, tag.Tag)
		image := images.Reference{Repo: repo, Tag: tag.Tag, Digest: tag.Digest}

		missing, err := s.m.cfg.Images.Signatures.MissingForPull(ctx, image)
		switch {
		case err != nil:
			note(name, fmt.Sprintf("its signatures can't be checked: %.200s", err))
		case len(missing) > 0:
			note(name, fmt.Sprintf("the policy %s blocks pulls, because the image isn't signed by %s; "+
				"sign it, or also sync a signed index that lists it", rule.Pattern, strings.Join(missing, " and ")))
		}
	})
}
