package images

import (
	"context"
	"strings"
	"unicode"
	"unicode/utf8"

	"pier/fsm"
	"pier/images/propose"
	"pier/internal/model"
	"pier/internal/oci"
	"pier/internal/textfile"
)

// ParseTexts validates a change of a repository's description and README, and returns it in the form that is stored. A
// nil text stays unchanged, and an empty one is removed. The error is a *RequestError.
func ParseTexts(repo oci.Repo, description, readme *string) (fsm.DescribeRepository, error) {
	cmd := fsm.DescribeRepository{Repo: repo}

	if description != nil {
		text := strings.TrimSpace(*description)
		if utf8.RuneCountInString(text) > maxDescription || !isPlainText(text, "") {
			return cmd, model.Blame("description",
				refuse(Invalid, "a description must be one line of at most 200 characters; put the rest in the README"))
		}
		cmd.Description = &text
	}

	if readme != nil {
		file, err := textfile.ReadFrom("the README", strings.NewReader(*readme), fsm.MaxReadme)
		if err != nil {
			return cmd, model.Blame("readme",
				refuse(Invalid, "the README is larger than 64 KiB; shorten it, and link to the rest"))
		}
		if !isPlainText(file.Text, "\n\t") {
			return cmd, model.Blame("readme", refuse(Invalid, "the README must be UTF-8 text without control characters"))
		}
		cmd.Readme = &file.Text
	}

	return cmd, nil
}

// isPlainText reports whether text is valid UTF-8 that has no control characters besides the allowed ones.
func isPlainText(text, allowed string) bool {
	isForbidden := func(r rune) bool { return unicode.IsControl(r) && !strings.ContainsRune(allowed, r) }
	return utf8.ValidString(text) && !strings.ContainsFunc(text, isForbidden)
}

// Describe changes the description and the README of an existing repository, which may be a mirrored one. It returns
// the errors of ParseTexts, fsm.ErrNameUnknown, fsm.ErrQuota, disk.ErrNoSpace or blobsync.ErrNodesFull. Removing a text
// needs no free space.
func (r *Repositories) Describe(
	ctx context.Context, caller propose.Caller, repo oci.Repo, description, readme *string,
) error {
	cmd, err := ParseTexts(repo, description, readme)
	if err != nil {
		return err
	}

	var size int64
	for _, text := range []*string{cmd.Description, cmd.Readme} {
		if text != nil {
			size += int64(len(*text))
		}
	}
	if size > 0 {
		if err := r.gate.checkSpace(ctx, cmd, manifestWrites*size); err != nil {
			return err
		}
	}

	_, err = r.commit(ctx, caller, cmd)
	return err
}
