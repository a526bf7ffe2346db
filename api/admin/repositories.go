package admin

import (
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/api/access"
	"pier/api/apierr"
	"pier/api/client"
	"pier/fsm"
	"pier/images"
	"pier/images/mirror"
	"pier/internal/model"
)

const (
	pageSize      = 1000
	platformsPage = 50              // tags in a list with platforms
	maxConfig     = 256 << 10       // a larger image configuration isn't read for its platform
	maxIndex      = 64 << 10        // a larger index isn't read for its platforms: 4 MiB take seconds
	platformsTime = 2 * time.Second // to download configurations that this node lacks
)

// Repositories lists and changes repositories, their tags and their trash.
type Repositories struct {
	Pulls      Pulls
	Signatures *images.Signatures

	state       *fsm.State
	mirror      *mirror.Mirror
	changes     *changeQueue
	openBlob    func(context.Context, model.Blob) (io.ReadCloser, error)
	ensureSpace func(context.Context, int64) error
}

func (rs Repositories) routes() []route {
	return []route{
		answer(client.ListRepositories, withPulls(rs.Pulls, rs.List)),
		answer(client.ListTags, withPulls(rs.Pulls, rs.listTags)),
		answer(client.TagHistory, latest(rs.tagHistory)),
		answer(client.SetTags, latest(rs.setTags)),
		answer(client.DeleteImages, rs.deleteImages),
		answer(client.DeleteRepository, rs.deleteRepository),
		answer(client.RenameRepository, rs.renameRepository),
		answer(client.RestoreRepository, rs.restoreRepository),
		answer(client.ListTrash, latest(rs.listTrash)),
	}
}

// List lists the repositories of a pattern that the caller may pull, by name.
func (rs Repositories) List(
	ctx context.Context, s *access.Session, in client.ListRequest,
) (out client.Repositories, err error) {
	out.Repositories = []client.Repository{}
	err = s.EachRepository(ctx, in.Pattern, in.After, func(name fsm.Repo) (bool, error) {
		if len(out.Repositories) == pageSize {
			out.Next = out.Repositories[pageSize-1].Name
			return false, nil
		}
		info, err := rs.state.RepoInfo(name)
		if errors.Is(err, fsm.ErrNameUnknown) {
			return true, nil // it was deleted meanwhile
		}
		r := client.Repository{
			Name: string(name), Tags: info.Tags, Manifests: info.Manifests, Bytes: info.Bytes, Pushed: info.Pushed,
			Pulled: info.Pulled,
		}
		if in.Reclaimable && err == nil {
			var days []fsm.Reclaimable
			days, err = rs.state.Reclaimable(name)
			for _, day := range days {
				r.Reclaimable += day.Bytes
			}
		}
		out.Repositories = append(out.Repositories, r)
		return true, err
	})
	return out, err
}

// Origin returns the upstream of a copy, which need not exist yet, and its name there. Both are empty for an ordinary
// repository.
func (rs Repositories) Origin(repo fsm.Repo) (upstream, home string) {
	if c := rs.mirror.Copy(repo); c != nil {
		return c.Upstream(), c.Home()
	}
	return "", ""
}

func (rs Repositories) listTags(
	ctx context.Context, s *access.Session, in client.ListRequest,
) (out client.Tags, err error) {
	repo, n := fsm.Repo(in.Repository), pageSize
	if in.Platforms {
		n = platformsPage
	}
	after, err := base64.RawURLEncoding.DecodeString(in.After) // TagsByTime returns positions that are not text
	if err != nil {
		return out, invalid(err)
	}
	var usage images.Usage
	if in.InUse {
		if usage, err = images.ReadUsage(rs.state); err != nil {
			return out, err
		}
	}
	ctx, cancel := context.WithTimeout(ctx, platformsTime)
	defer cancel()
	tags, next, err := rs.state.TagsByTime(repo, string(after), n)
	out.Tags, out.Next = make([]client.Tag, 0, len(tags)), base64.RawURLEncoding.EncodeToString([]byte(next))
	for _, t := range tags {
		if s.HidesTag(repo, t.Tag) || in.Fold && rs.isFolded(repo, t.Tag) {
			continue
		}
		tag := client.Tag{
			Name: string(t.Tag), Digest: t.Digest.String(), Bytes: t.ImageSize, Moved: t.Time, By: t.By,
			Pushed: t.Pushed, Pulled: t.Pulled, InUse: clientUses(usage.Of(repo, t.Tag, t.Digest)),
		}
		if in.Platforms {
			tag.Platforms = rs.Platforms(ctx, repo, t.Move)
		}
		if in.Fold {
			tag.Attached = rs.attached(repo, t.Digest)
		}
		out.Tags = append(out.Tags, tag)
	}
	return out, err
}

// Platform is the platform of an image, as in the JSON of indexes and configurations.
type Platform struct {
	OS           string `json:"os"`
	Architecture string `json:"architecture"`
	Variant      string `json:"variant"`
}

// maxPlatforms is how many platforms are listed for a tag. An index may have thousands.
const maxPlatforms = 20

func (p Platform) String() string {
	return apierr.OneLine(strings.TrimSuffix(p.OS+"/"+p.Architecture+"/"+p.Variant, "/"))
}

// Platforms returns the platforms of the image that a tag was moved to. It returns none for other content, and if the
// image can't be read now.
func (rs Repositories) Platforms(ctx context.Context, repo fsm.Repo, to fsm.Move) []string {
	if to.Size > maxIndex {
		return nil
	}
	m, err := rs.state.Manifest(repo, to.Digest)
	if err != nil {
		return nil
	}
	var image struct {
		Config    fsm.Descriptor `json:"config"`
		Manifests []struct {
			Digest   digest.Digest `json:"digest"`
			Platform Platform      `json:"platform"`
		} `json:"manifests"`
	}
	if json.Unmarshal(m.Body, &image) != nil {
		return nil
	}
	var out []string
	for _, part := range image.Manifests {
		if len(out) == maxPlatforms {
			break
		}
		if _, err := rs.state.StatManifest(repo, part.Digest); err != nil && part.Digest != "" {
			continue // a sparse index
		}
		if p := part.Platform; p.OS != "" && p.OS != "unknown" && !slices.Contains(out, p.String()) {
			out = append(out, p.String())
		}
	}
	blob, err := rs.state.Blob(repo, image.Config.Digest) // another repository's blob may be secret
	if err != nil || blob.Size > maxConfig {
		return out
	}
	from, err := rs.openBlob(ctx, blob)
	if err != nil {
		return out
	}
	defer func() { _ = from.Close() }()
	var config Platform
	if json.NewDecoder(io.LimitReader(from, maxConfig)).Decode(&config) == nil && config.OS != "" {
		out = append(out, config.String())
	}
	return out
}

func (rs Repositories) tagHistory(_ context.Context, _ *access.Session, in client.TagRequest) ([]client.Move, error) {
	repo := fsm.Repo(in.Repository)
	moves, err := rs.state.History(repo, fsm.Tag(in.Tag), fsm.MaxHistory)
	if err == nil && len(moves) == 0 {
		err = fsm.ErrManifestUnknown
	}
	out := make([]client.Move, 0, len(moves))
	for _, m := range moves {
		move := client.Move{Digest: m.Digest.String(), Time: m.Time, By: m.By, Bytes: m.ImageSize, Returned: m.Returned}
		if m.Digest != "" {
			until, err := rs.state.KeptUntil(repo, m.Digest)
			move.Until, move.Gone = until, errors.Is(err, fsm.ErrManifestUnknown)
			move.Tags = rs.otherTags(repo, m.Digest, fsm.Tag(in.Tag))
		}
		out = append(out, move)
	}
	return out, err
}

// setTags points tags at an image. If the image is in the trash, it first restores the manifests that the image
// references.
func (rs Repositories) setTags(ctx context.Context, s *access.Session, in client.SetTagsRequest) (client.None, error) {
	d, err := fsm.ParseDigest(in.Digest)
	if err == nil && len(in.Tags) > maxTags {
		err = apierr.New(413, apierr.TagInvalid, "at most %d tags can be set at once", maxTags)
	}
	if err == nil && in.Replace { // in a copy, the upstream would move the tag again
		err = rs.mirror.CheckPush(ctx, fsm.Repo(in.Repository))
	}
	if err != nil {
		return client.None{}, err
	}
	// The state grows with each tag. Without this check, tags could use up the disk space that deletions need.
	if err := rs.ensureSpace(ctx, 0); err != nil {
		return client.None{}, err
	}
	cmd := fsm.RestoreManifest{
		Repo: fsm.Repo(in.Repository), Digest: d, Replace: in.Replace, Pushed: uint64(max(in.Pushed.UnixMilli(), 0)),
	}
	for _, t := range in.Tags {
		cmd.Tags = append(cmd.Tags, fsm.Tag(t))
	}
	if err := rs.Signatures.CheckTags(ctx, s.Who(), cmd.Repo, d, cmd.Tags); err != nil {
		return client.None{}, err
	}
	if err = rs.restore(ctx, s, cmd, maxDepth); isDamaged(err) { // not 503: nodes don't repair manifests in the trash
		err = apierr.New(409, apierr.Conflict,
			"this node's copy of the deleted manifest is damaged; restore the image through another node, or push it again")
	}
	if err != nil {
		return client.None{}, err
	}

	if !rs.state.IsWhole(cmd.Repo, d) {
		rs.warnIfStranded(s, cmd.Repo)
	}
	return client.None{}, nil
}

func isDamaged(err error) bool {
	_, damaged := errors.AsType[*fsm.DamagedManifestError](err)
	return damaged
}

// maxTags limits the tags of one call, since all other changes wait while they are set. A push has the same limit.
const maxTags = 100

// maxDepth is how deep indexes of a restored image may be nested.
const maxDepth = 5

func (rs Repositories) restore(ctx context.Context, s *access.Session, cmd fsm.RestoreManifest, depth int) error {
	var err error
	if cmd.Body, err = rs.state.DeletedBody(cmd.Repo, cmd.Digest); err != nil {
		return err
	}
	for {
		if ctx.Err() != nil { // there may be thousands of parts
			return ctx.Err()
		}
		_, err := rs.changes.propose(ctx, s, cmd)
		missing, ok := errors.AsType[*fsm.MissingError](err)
		if !ok || depth == 0 {
			return err
		}
		for _, d := range missing.Digests {
			part := fsm.RestoreManifest{Repo: cmd.Repo, Digest: d}
			if failed := rs.restore(ctx, s, part, depth-1); isDamaged(failed) {
				return failed
			} else if failed != nil {
				return err
			}
		}
	}
}

// deleteImages moves tags or an image to the trash.
func (rs Repositories) deleteImages(
	ctx context.Context, s *access.Session, in client.DeleteRequest,
) (out client.DeleteAnswer, err error) {
	repo := fsm.Repo(in.Repository)
	if in.Digest != "" {
		cmd := fsm.DeleteManifest{Repo: repo, Digest: digest.Digest(in.Digest), Force: s.MayAdmin(repo)}
		_, err := rs.changes.propose(ctx, s, cmd)
		return out, err
	}
	cmd := fsm.DeleteTags{Repo: repo, Force: s.MayAdmin(repo)}
	for _, t := range in.Tags {
		cmd.Tags = append(cmd.Tags, fsm.TagAt{Tag: fsm.Tag(t.Tag), Digest: digest.Digest(t.Digest)})
	}
	answer, err := rs.changes.propose(ctx, s, cmd)
	if err == nil {
		out.Deleted = answer.(fsm.DeleteTagsAnswer).Deleted
	}
	return out, err
}

func (rs Repositories) deleteRepository(
	ctx context.Context, s *access.Session, in client.RepositoryRequest,
) (client.None, error) {
	repo := fsm.Repo(in.Repository)
	_, err := rs.changes.propose(ctx, s, fsm.DeleteRepository{Repo: repo, Force: s.MayAdmin(repo)})
	return client.None{}, err
}

func (rs Repositories) renameRepository(
	ctx context.Context, s *access.Session, in client.RepositoryRequest,
) (client.RuleChange, error) {
	if err := mayRename(s, in); err != nil {
		return client.RuleChange{}, err
	}
	if err := rs.mirror.CheckPush(ctx, fsm.Repo(in.To)); err != nil {
		return client.RuleChange{}, err
	}
	repo := fsm.Repo(in.Repository)
	if err := s.Wait(ctx, images.Latest); err != nil { // another node may just have evicted a layer
		return client.RuleChange{}, err
	}
	if err := rs.mirror.CheckRename(repo); err != nil {
		return client.RuleChange{}, err
	}

	_, err := rs.changes.propose(ctx, s, fsm.RenameRepository{Repo: repo, To: fsm.Repo(in.To), Force: s.MayAdmin(repo)})
	if err != nil {
		return client.RuleChange{}, err
	}

	rs.warnIfStranded(s, fsm.Repo(in.To))
	return rs.RulesAfterRename(in)
}

func (rs Repositories) restoreRepository(
	ctx context.Context, s *access.Session, in client.RepositoryRequest,
) (client.RuleChange, error) {
	if in.To == "" {
		in.To = in.Repository
	}
	if in.To != in.Repository {
		if err := mayRename(s, in); err != nil {
			return client.RuleChange{}, err
		}
	}
	if err := rs.mirror.CheckPush(ctx, fsm.Repo(in.To)); err != nil {
		return client.RuleChange{}, err
	}
	_, err := rs.changes.propose(ctx, s, fsm.RestoreRepository{Repo: fsm.Repo(in.Repository), As: fsm.Repo(in.To)})
	if err != nil {
		return client.RuleChange{}, err
	}

	rs.warnIfStranded(s, fsm.Repo(in.To))
	return rs.RulesAfterRename(in)
}

// warnIfStranded warns the caller if a repository has images whose layers no upstream will fetch. A restore only warns,
// because refusing it would leave the complete images in the trash too.
func (rs Repositories) warnIfStranded(s *access.Session, repo fsm.Repo) {
	stranded, err := rs.mirror.Stranded(repo)
	if err != nil || len(stranded) == 0 {
		return
	}

	s.Request.Warn("images such as " + strings.Join(stranded, ", ") +
		" can't be pulled, because they lack layers and have no upstream; push or import them again")
}

// mayRename checks the rights to rename a repository. The caller needs push on the new name. It also needs delete on
// the old name, because other users can no longer pull from there. The new name must not give it the right to purge.
func mayRename(s *access.Session, in client.RepositoryRequest) error {
	to, err := fsm.ParseRepo(in.To)
	if err == nil {
		err = s.Also(access.Delete, fsm.Repo(in.Repository))
	}
	if err == nil {
		err = s.Also(access.Push, to)
	}
	if err == nil && s.MayAdmin(to) && !s.MayAdmin(fsm.Repo(in.Repository)) {
		return apierr.New(403, apierr.Denied, "you have the right admin on %s, so this needs it on %s too", to, in.Repository)
	}
	return err
}

// listTrash lists deleted repositories, and then what was deleted in the existing ones. After and Next are cursors: a
// repository's name and a position in its trash. While the list is at the deleted repositories, the name is empty.
func (rs Repositories) listTrash(
	ctx context.Context, s *access.Session, in client.ListRequest,
) (out client.Trash, err error) {
	out.Deleted = []client.Deleted{}
	after, err := base64.RawURLEncoding.DecodeString(in.After)
	if err != nil {
		return out, invalid(err)
	}
	repo, position, _ := strings.Cut(string(after), "\x00")
	add := func(name fsm.Repo, list []fsm.Deleted, next string) bool {
		for _, d := range list {
			out.Deleted = append(out.Deleted, client.Deleted{
				Repository: string(d.Repo), Tag: string(d.Tag), Digest: d.Digest.String(), Time: d.Time, By: d.By,
				Bytes: d.ImageSize, Pushed: d.Pushed, Until: d.Until,
			})
		}
		if next != "" {
			out.Next = base64.RawURLEncoding.EncodeToString([]byte(string(name) + "\x00" + next))
		}
		return next == ""
	}
	selected, err := access.ParsePattern(in.Pattern)
	if err != nil {
		return out, err
	}
	mayList := func(name fsm.Repo) bool { return selected.Match(string(name)) && s.MayPush(name) }
	addFrom := func(name fsm.Repo) (more bool, err error) {
		if !s.MayPush(name) {
			return true, nil
		}
		list, next, err := rs.state.Trash(name, position, pageSize-len(out.Deleted))
		position = ""
		return add(name, list, next), err
	}
	more := true
	if repo == "" {
		var list []fsm.Deleted
		list, position, err = rs.state.DeletedRepositories(position, pageSize, mayList)
		more = add("", list, position)
	} else if mayList(fsm.Repo(repo)) {
		more, err = addFrom(fsm.Repo(repo))
	}
	if err != nil || !more {
		return out, err
	}
	err = s.EachRepository(ctx, in.Pattern, repo, addFrom)
	return out, err
}
