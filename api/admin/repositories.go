package admin

import (
	"cmp"
	"context"
	"encoding/base64"
	"errors"
	"strings"

	"pier/api/access/httpguard"
	"pier/api/apierr"
	"pier/api/client"
	"pier/fsm"
	"pier/images"
	"pier/images/mirror"
	"pier/internal/model"
	"pier/internal/oci"
	"pier/internal/pattern"
)

// pageSize is the maximum number of entries on one page of a listing.
const pageSize = 1000

// Repositories serves the calls that list and change repositories, their tags and their trash.
type Repositories struct {
	Pulls Pulls

	state   *fsm.State
	images  *images.Images
	changes *images.Repositories
	mirror  *mirror.Mirror
}

func (rs Repositories) routes() []route {
	return []route{
		callRoute(client.ListRepositories, withPulls(rs.Pulls, rs.List)),
		callRoute(client.ListTags, withPulls(rs.Pulls, rs.listTags)),
		callRoute(client.ListUntagged, withPulls(rs.Pulls, rs.Untagged)),
		callRoute(client.InspectImage, latest(rs.inspectImage)),
		callRoute(client.TagHistory, latest(rs.tagHistory)),
		callRoute(client.SetTags, latest(rs.setTags)),
		callRoute(client.PreviewChange, latest(rs.PreviewWithEarlier)),
		callRoute(client.ListCompanions, latest(rs.listCompanions)),
		callRoute(client.ListLeadingTags, latest(rs.listLeadingTags)),
		callRoute(client.DeleteImages, rs.deleteImages),
		callRoute(client.RestoreTags, rs.restoreTags),
		callRoute(client.GetReadme, latest(do(rs.getReadme))),
		callRoute(client.SetRepository, rs.setRepository),
		callRoute(client.DeleteRepository, rs.deleteRepository),
		callRoute(client.PreviewReaders, latest(previewReaders)),
		callRoute(client.RenameRepository, rs.renameRepository),
		callRoute(client.RestoreRepository, rs.restoreRepository),
		callRoute(client.ListTrash, latest(rs.listTrash)),
	}
}

// List returns one page of the repositories that match a pattern and that the caller may pull, sorted by name. List
// fails if httpguard.Session.EachRepository does, for example because the pattern is invalid.
func (rs Repositories) List(
	ctx context.Context, s *httpguard.Session, in client.RepositoriesRequest,
) (client.Repositories, error) {
	page := client.Repositories{Repositories: []client.Repository{}}

	err := s.EachRepository(ctx, in.Pattern, in.After, func(name oci.Repo) (bool, error) {
		if len(page.Repositories) == pageSize {
			page.Next = page.Repositories[pageSize-1].Name
			return false, nil
		}

		repository, err := rs.describe(s, name, in.Reclaimable)
		if errors.Is(err, fsm.ErrNameUnknown) {
			return true, nil // The repository was deleted in the meantime.
		}
		if err != nil {
			return false, err
		}

		page.Repositories = append(page.Repositories, repository)
		return true, nil
	})
	return page, err
}

func (rs Repositories) describe(s *httpguard.Session, name oci.Repo, withReclaimable bool) (client.Repository, error) {
	listed, err := rs.state.ListedRepos(name)
	if err != nil {
		return client.Repository{}, err
	}
	if len(listed) == 0 {
		return client.Repository{}, fsm.ErrNameUnknown
	}

	info := listed[0]
	attachmentTags, _ := rs.images.Catalog.CountAttachmentTags(name)
	repository := client.Repository{
		Name:      string(name),
		Tags:      info.Tags,
		Manifests: info.Manifests,
		Bytes:     info.Bytes,
		Pushed:    info.LastPush,
		Pulled:    info.Pulled,

		Description: info.Description,
		HasReadme:   info.HasReadme,

		AttachmentTags: min(attachmentTags, info.Tags), // Tags may have been pushed since info was read.
	}

	repository.Reclaimable = client.NotComputed
	repository.Untagged = client.NotComputed
	if !withReclaimable {
		return repository, nil
	}

	unused, err := rs.Unused(s, name)
	repository.Reclaimable = unused.Reclaimable
	if s.MayPush(name) {
		repository.Untagged = unused.Untagged
	}
	return repository, err
}

// Unused returns how much space the images without a tag take in a repository. It reads the whole repository if that
// has changed, and fails only if the state can't be read.
func (rs Repositories) Unused(s *httpguard.Session, name oci.Repo) (fsm.UnusedSpace, error) {
	amounts, err := rs.state.Reclaimable(name)

	// Leaving shared blobs out would reveal that repositories which the caller can't see have them.
	return fsm.SumUnused(amounts, !s.MayPullAll()), err
}

// Origin returns the name of the upstream that a repository is mirrored from, and the repository's name at that
// upstream. The repository need not exist locally yet. Both results are empty if the repository isn't mirrored.
func (rs Repositories) Origin(repo oci.Repo) (upstream, home string) {
	if c := rs.mirror.Repository(repo); c != nil {
		return c.Upstream(), c.Home()
	}
	return "", ""
}

func (rs Repositories) deleteRepository(
	ctx context.Context, s *httpguard.Session, in client.RepositoryName,
) (client.None, error) {
	return client.None{}, rs.changes.Delete(ctx, s.Who(), oci.Repo(in.Repository))
}

func (rs Repositories) renameRepository(
	ctx context.Context, s *httpguard.Session, in client.RepositoryRequest,
) (client.RuleChange, error) {
	if err := authorizeRename(s, in); err != nil {
		return client.RuleChange{}, err
	}

	stranded, err := rs.changes.Rename(ctx, s.Who(), oci.Repo(in.Repository), oci.Repo(in.To))
	if err != nil {
		return client.RuleChange{}, err
	}

	warnIfStranded(s, stranded)
	return rs.rulesAfterRename(s, in, client.ReadersRequest{Repository: in.To, From: in.Repository})
}

func (rs Repositories) restoreRepository(
	ctx context.Context, s *httpguard.Session, in client.RepositoryRequest,
) (client.RuleChange, error) {
	in.To = cmp.Or(in.To, in.Repository)
	if in.To != in.Repository {
		if err := authorizeRename(s, in); err != nil {
			return client.RuleChange{}, err
		}
	}

	stranded, err := rs.changes.Restore(ctx, s.Who(), oci.Repo(in.Repository), oci.Repo(in.To))
	if err != nil {
		return client.RuleChange{}, err
	}

	warnIfStranded(s, stranded)

	// The grants may have changed since the deletion, so the old name doesn't tell who could read the images.
	return rs.rulesAfterRename(s, in, client.ReadersRequest{Repository: in.To})
}

func previewReaders(_ context.Context, s *httpguard.Session, in client.ReadersRequest) (client.NewReaders, error) {
	if in.From != "" {
		from, err := oci.ParseRepo(in.From)
		if err != nil {
			return client.NewReaders{}, err
		}
		if err := s.Also(httpguard.Pull, from); err != nil {
			return client.NewReaders{}, err
		}
	}

	return s.NewReaders(in)
}

// warnIfStranded warns the caller about formerly mirrored images whose missing layers can no longer be fetched.
func warnIfStranded(s *httpguard.Session, stranded images.Stranded) {
	if len(stranded) == 0 {
		return
	}

	s.Warn("images such as " + strings.Join(stranded, ", ") +
		" can't be pulled, because they lack layers and have no upstream; push or import them again")
}

// authorizeRename checks the permissions for renaming a repository. The caller needs the push permission on the new
// name. It also needs the delete permission on the old name, because other users can no longer pull from there. A
// rename is refused if it would give the caller the admin permission on the images, which allows purging them.
func authorizeRename(s *httpguard.Session, in client.RepositoryRequest) error {
	from := oci.Repo(in.Repository)
	to, err := oci.ParseRepo(in.To)
	if err != nil {
		return err
	}

	if err := s.Also(httpguard.Delete, from); err != nil {
		return err
	}
	if err := s.Also(httpguard.Push, to); err != nil {
		return model.Blame("name", err)
	}

	if s.MayAdmin(to) && !s.MayAdmin(from) {
		return model.Blame("name",
			apierr.New(403, apierr.Denied, "the new name %s would give you the admin permission on these images, "+
				"so you need that permission on %s too", to, from))
	}
	return nil
}

func (rs Repositories) listTrash(
	ctx context.Context, s *httpguard.Session, in client.TrashRequest,
) (client.Trash, error) {
	cursor, err := decodeCursor(in.After)
	if err != nil {
		return client.Trash{}, err
	}

	filter, err := parseTrashFilter(in)
	if err != nil {
		return client.Trash{}, err
	}

	items, next, err := rs.images.Catalog.Trash(ctx, s, filter, cursor, pageSize)
	return client.Trash{Deleted: convertAll(items, rs.clientDeleted), Next: encodeCursor(next)}, err
}

func parseTrashFilter(in client.TrashRequest) (images.TrashFilter, error) {
	selected, err := httpguard.ParsePattern(in.Pattern)
	if err != nil {
		return images.TrashFilter{}, err
	}
	filter := images.TrashFilter{Repositories: selected, Tags: in.Tag}

	if in.Tag != "" {
		if err := pattern.CheckTag(in.Tag); err != nil {
			return images.TrashFilter{}, model.Blame("tags", invalid(err))
		}
	}

	if in.Digest != "" {
		short, err := parseShortDigest(in.Digest)
		if err != nil {
			return images.TrashFilter{}, err
		}
		filter.Digest = &short
	}

	return filter, nil
}

// DeletedTags returns the n most recently deleted tags of a repository, or reports that its trash has too many tags to
// find them. The caller must have checked that the visitor may push to that repository. DeletedTags fails only if the
// state can't be read.
func (rs Repositories) DeletedTags(repo oci.Repo, n int) (_ []client.Deleted, tooMany bool, _ error) {
	tags, tooMany, err := rs.images.Catalog.DeletedTags(repo, n)
	return convertAll(tags, rs.clientDeleted), tooMany, err
}

func (rs Repositories) clientDeleted(item fsm.Deleted) client.Deleted {
	return client.Deleted{
		Repository: string(item.Repo),
		Tag:        string(item.Tag),
		Digest:     item.Digest.String(),
		Time:       item.Time,
		By:         item.By,
		Bytes:      rs.images.Inspector.SizeForDisplay(item.Repo, item.Digest, item.ImageSize),
		Pushed:     item.Pushed,
		Until:      item.Until,
		Taken:      rs.images.Catalog.IsTaken(images.Reference{Repo: item.Repo, Tag: item.Tag, Digest: item.Digest}),
	}
}

// encodeCursor turns a binary cursor into text that is safe in JSON and in URLs.
func encodeCursor(cursor string) string {
	return base64.RawURLEncoding.EncodeToString([]byte(cursor))
}

func decodeCursor(text string) (string, error) {
	cursor, err := base64.RawURLEncoding.DecodeString(text)
	if err != nil {
		return "", invalid(err)
	}
	return string(cursor), nil
}
