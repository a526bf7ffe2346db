package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"pier/api/access"
	"pier/api/apierr"
	"pier/api/client"
	"pier/fsm"
	"pier/images"
	"pier/images/mirror"
)

const (
	maxInUseLists = 200
	// oldReport is the age from which `pier doctor` warns of a list.
	oldReport = 24 * time.Hour
)

// inUse stores and lists the reports of the images that run.
type inUse struct {
	rules
	mirror *mirror.Mirror
	report func(context.Context, images.InUseList) error
}

func (u inUse) routes() []route {
	return []route{
		answer(client.ListInUse, latest(get(u.list))),
		answer(client.SetInUse, latest(u.set)),
		answer(client.RemoveInUse, u.remove),
	}
}

func (u inUse) list(context.Context) ([]client.InUseList, error) {
	lists, err := images.InUseLists(u.state)
	out := []client.InUseList{}
	for _, l := range lists {
		out = append(out, u.describe(l))
	}
	return out, err
}

func (u inUse) describe(l images.InUseList) client.InUseList {
	out := client.InUseList{
		InUse: client.InUse{Name: l.Name, Reported: l.Reported}, Images: []string{}, Old: u.isOld(l),
	}
	for _, ref := range l.References() {
		var err error
		if ref.Tag != "" {
			_, err = u.state.ResolveTag(ref.Repo, ref.Tag)
		} else {
			_, err = u.state.StatManifest(ref.Repo, ref.Digest)
		}
		if images.IsUnknown(err) {
			out.Missing = append(out.Missing, ref.String())
		} else {
			out.Images = append(out.Images, ref.String())
		}
	}
	return out
}

func (u inUse) isOld(l images.InUseList) bool { return u.access.Now().Sub(l.Reported) > oldReport }

func clientUses(lists []*images.InUseList) (out []client.InUse) {
	for _, l := range lists {
		out = append(out, client.InUse{Name: l.Name, Reported: l.Reported})
	}
	return out
}

// listName returns the name of the list that a caller may replace. In an open registry, everyone may replace any list.
func (u inUse) listName(s *access.Session, asked string) (string, error) {
	now, err := u.access.Snapshot()
	if err != nil {
		return "", err
	}
	own, mayChoose := "", s.IsAdmin() || !now.Permissions.On()
	if s.Caller().IsLoggedIn() {
		own = s.Caller().Name
	}
	switch name := cmp.Or(asked, own); {
	case !mayChoose && own == "":
		return "", access.ErrLogin
	case !mayChoose && name != own:
		return "", apierr.New(403, apierr.Denied, "only administrators may replace another list than their own, %s", own)
	case name == "":
		return "", invalid(errors.New("the list needs a name, such as that of the cluster; add --name"))
	case name != own && !plainName.MatchString(name):
		return "", invalid(errors.New("the name of a list has up to 64 lower-case letters, digits and . _ -"))
	default:
		return name, nil
	}
}

// parseReference reads REPOSITORY:TAG or REPOSITORY@DIGEST.
func parseReference(text string) (ref images.Reference, err error) {
	name, d, isDigest := strings.Cut(text, "@")
	if isDigest {
		ref.Digest, err = fsm.ParseDigest(d)
	} else {
		var tag string
		name, tag, _ = strings.Cut(text, ":")
		ref.Tag, err = fsm.ParseTag(tag)
	}
	if err == nil {
		ref.Repo, err = fsm.ParseRepo(name)
	}
	return ref, err
}

// set refuses a list as a whole, so that the old one stays. It leaves out invalid names, since one pod with a mistyped
// image must not stop the reports of its cluster.
func (u inUse) set(ctx context.Context, s *access.Session, in client.InUseRequest) (out client.InUseList, err error) {
	list := images.InUseList{Reported: u.access.Now().UTC()}
	if list.Name, err = u.listName(s, in.Name); err != nil {
		return out, err
	}
	s.Request.Object.Target = list.Name
	tooLarge := apierr.New(413, apierr.Unsupported, "the list is too large, so the old one stays; report each "+
		"namespace or each group of hosts in a list of its own")
	if len(in.Images) > client.MaxInUse {
		return out, tooLarge
	}
	before, err := u.references(list.Name)
	if err != nil {
		return out, err
	}
	var others []string
	for _, text := range in.Images {
		ref, err := parseReference(text)
		if err == nil {
			ref.Repo, _ = u.mirror.Upstreams().Resolve("", ref.Repo)
		}
		if err == nil && (s.MayPull(ref.Repo) || before[ref]) { // a narrowed grant must not delete what runs
			list.Add(ref)
		} else {
			others = append(others, apierr.OneLine(text))
		}
	}
	if len(list.Tags)+len(list.Digests) == 0 {
		return out, invalid(errors.New("the list has no image that you may pull, so the old list stays"))
	}
	all, err := u.state.Documents(fsm.KindInUse)
	if len(all) >= maxInUseLists && !slices.ContainsFunc(all, func(d fsm.Document) bool { return d.Name == list.Name }) {
		return out, Conflict("there are %d lists already; remove one with `pier in-use rm`", maxInUseLists)
	}
	if err == nil {
		err = u.report(ctx, list)
	}
	if errors.Is(err, fsm.ErrDocumentTooBig) {
		return out, tooLarge
	}
	out = u.describe(list)
	out.Missing = append(out.Missing, others...)
	return out, err
}

// references returns the images of the stored list with a name.
func (u inUse) references(name string) (map[images.Reference]bool, error) {
	all, err := images.InUseLists(u.state)
	refs := make(map[images.Reference]bool)
	for _, list := range all {
		if list.Name == name {
			for _, ref := range list.References() {
				refs[ref] = true
			}
		}
	}
	return refs, err
}

func (u inUse) remove(ctx context.Context, s *access.Session, in client.NameRequest) (client.None, error) {
	_, err := removeDocument(fsm.KindInUse)(ctx, s, in)
	if errors.Is(err, fsm.ErrDocumentUnknown) {
		err = apierr.New(404, apierr.NameUnknown, "no such list; `pier in-use ls` shows the lists")
	}
	return client.None{}, err
}

// checkUntagged refuses a collection that ignores leases while an image that is in use has only its lease. An empty
// repository stands for all.
func checkUntagged(state *fsm.State, repo fsm.Repo) error {
	usage, err := images.ReadUsage(state)
	if err != nil {
		return err
	}
	untagged, err := usage.Untagged(state, repo)
	if len(untagged) == 0 {
		return err
	}
	ref := untagged[0]
	return Conflict("%s is in use in %s and has no tag, so this could remove it; give it a tag, or remove the "+
		"list with `pier in-use rm`", ref, usage.Of(ref.Repo, "", ref.Digest)[0].Name)
}

// check warns of lists that are no longer reported.
func (u inUse) check() (out []client.Finding) {
	lists, _ := images.InUseLists(u.state) // if the state can't be read, other checks say so
	for _, l := range lists {
		f := client.Fine("in-use "+l.Name, "its images were reported within a day")
		if u.isOld(l) {
			f = client.Warning(f.Check,
				fmt.Sprintf("%s has not reported its images since %s; newer ones are not protected", l.Name,
					l.Reported.Format(time.DateOnly)),
				"repair the job that runs `pier in-use set`, or remove the list with `pier in-use rm "+l.Name+"`")
		}
		out = append(out, f)
	}
	return out
}
