package admin

import (
	"cmp"
	"context"
	"errors"
	"slices"

	"pier/api/access/accounts"
	"pier/api/access/httpguard"
	"pier/api/apierr"
	"pier/api/client"
	"pier/fsm"
	"pier/images"
	"pier/internal/oci"
)

// inUse serves the calls that manage in-use lists. Clients use these lists to report which images they are running, so
// that retention policies and garbage collection keep those images.
type inUse struct {
	accessGuard
	images *images.Images
}

func (u inUse) routes() []route {
	return []route{
		callRoute(client.ListInUse, latest(get(u.list))),
		callRoute(client.SetInUse, latest(u.set)),
		callRoute(client.TestInUse, latest(u.test)),
		callRoute(client.RemoveInUse, u.remove),
	}
}

func (u inUse) list(context.Context) ([]client.InUseList, error) {
	lists, err := images.InUseLists(u.state)
	return convertAll(lists, u.describe), err
}

func (u inUse) describe(list images.InUseList) client.InUseList {
	described := client.InUseList{
		Name:     list.Name,
		Reported: list.Reported,
		Owner:    list.Owner,
		Images:   []string{},
		Old:      list.IsOld(u.access.Now()),
	}

	for _, ref := range list.References() {
		if _, err := u.images.Catalog.Lookup(ref); images.IsUnknown(err) {
			described.Missing = append(described.Missing, ref.String())
		} else {
			described.Images = append(described.Images, ref.String())
		}
	}
	return described
}

// publicRegistries are well-known hosts that can't be names of this registry.
var publicRegistries = []string{
	"docker.io", "index.docker.io", "gcr.io", "ghcr.io", "mcr.microsoft.com", "public.ecr.aws", "quay.io", "registry.k8s.io",
}

// inUseNeedsLogin tells an anonymous caller what a result leaves out.
const inUseNeedsLogin = "log in to see which images are in use"

// clientUses describes the lists that contain an image.
func clientUses(lists []*images.InUseList) []client.InUse {
	var uses []client.InUse
	for _, list := range lists {
		uses = append(uses, client.InUse{Name: list.Name, Reported: list.Reported})
	}
	return uses
}

// newReport returns an empty report with the name and the owner of the list that a request replaces. The name defaults
// to the caller's own. While access control is on, only administrators may request a different name.
func (u inUse) newReport(s *httpguard.Session, requested string) (images.InUseReport, error) {
	snapshot, err := u.access.Snapshot()
	if err != nil {
		return images.InUseReport{}, err
	}

	own := ""
	if s.Caller().IsLoggedIn() {
		own = s.Caller().Name
	}

	report := images.InUseReport{
		Name:      cmp.Or(requested, own),
		Time:      u.access.Now().UTC(),
		ByAdmin:   s.IsAdmin() || !snapshot.Permissions.On(),
		MayReport: s.MayReport,
		Resolve: func(repo oci.Repo) oci.Repo {
			resolved, _ := u.mirror.Upstreams().Resolve("", repo)
			return resolved
		},
	}

	switch {
	case report.Name == "":
		return report, invalidf("the list needs a name, such as that of the cluster; add --name")
	case report.Name == own:
		report.Owner = own
		report.Team = snapshot.Permissions.TeamOf(accounts.NamespaceOfAccount(snapshot.Stored, own))
		return report, nil
	case !report.ByAdmin:
		return report, apierr.New(403, apierr.Denied,
			"only administrators may replace other in-use lists; your own list is named %s", own)
	}
	return report, images.CheckListName(report.Name)
}

// parseReport converts a request to a report, and names its list in the audit log. It also returns the entries of the
// field images that belong to another registry.
func (u inUse) parseReport(s *httpguard.Session, in client.InUseRequest) (images.InUseReport, []string, error) {
	report, err := u.newReport(s, in.Name)
	if err != nil {
		return images.InUseReport{}, nil, err
	}
	s.Request.Object.Target = report.Name

	own, foreign, err := u.parseImages(s, in.Images)
	if err != nil {
		return images.InUseReport{}, nil, err
	}

	external, err := u.parseExternal(s, in.External)
	if err != nil {
		return images.InUseReport{}, nil, err
	}

	report.Images = slices.Concat(own, external)
	if len(report.Images)+len(foreign) > images.MaxInUse {
		return images.InUseReport{}, nil, images.ErrListTooLarge
	}
	return report, foreign, nil
}

func (u inUse) set(ctx context.Context, s *httpguard.Session, in client.InUseRequest) (client.InUseList, error) {
	report, foreign, err := u.parseReport(s, in)
	if err != nil {
		return client.InUseList{}, err
	}

	list, skipped, err := u.images.Repositories.ReportInUse(ctx, s.Who(), report)
	if err != nil {
		return client.InUseList{}, err
	}
	return u.describeReported(list, skipped, foreign), nil
}

// test is the dry run of set.
func (u inUse) test(_ context.Context, s *httpguard.Session, in client.InUseRequest) (client.InUseList, error) {
	report, foreign, err := u.parseReport(s, in)
	if err != nil {
		return client.InUseList{}, err
	}

	plan, err := u.images.Repositories.PlanInUse(report)
	if err != nil {
		return client.InUseList{}, err
	}

	response := u.describeReported(plan.List, plan.Skipped, foreign)
	response.Released = convertAll(plan.Released(), images.Reference.String)
	return response, nil
}

func (u inUse) describeReported(list images.InUseList, skipped []images.Reference, foreign []string) client.InUseList {
	described := u.describe(list)
	described.Missing = slices.Concat(described.Missing, convertAll(skipped, images.Reference.String), foreign)
	return described
}

// parseImages parses the request's field images. Its references may begin with a host. foreign has the entries that
// stand for nothing in this registry.
func (u inUse) parseImages(
	s *httpguard.Session, entries []string,
) (refs []images.Reference, foreign []string, err error) {
	isOwnHost, err := ownHosts(u.state, u.access)
	if err != nil {
		return nil, nil, err
	}

	for i, text := range entries {
		name, err := parseInUse(text)
		if err != nil {
			return nil, nil, refuseEntry("images", i, text, "REPOSITORY:TAG or REPOSITORY@DIGEST")
		}

		// A stored repository can begin with this registry's name, if that was once the name of an upstream.
		local := localReferences(name, false)
		if name.Host != "" && isOwnHost(name.Host) && !slices.ContainsFunc(local, u.images.Catalog.Has) {
			local = localReferences(name, true)
		}
		if local == nil {
			local = u.translate(s, name)
		}

		if len(local) == 0 {
			foreign = append(foreign, text)
		}
		refs = append(refs, local...)
	}
	return refs, foreign, nil
}

// localReferences returns what a name stands for in this registry, or nil if it can't be the name of a local image.
func localReferences(name oci.Reference, isOwnHost bool) []images.Reference {
	local, isLocal := name.Local(isOwnHost)
	if !isLocal {
		return nil
	}

	repo, err := oci.ParseRepo(local.Path)
	if err != nil {
		return nil
	}
	return images.ReferencesIn(repo, local)
}

// parseExternal parses the request's field external.
func (u inUse) parseExternal(s *httpguard.Session, entries []string) ([]images.Reference, error) {
	var refs []images.Reference
	for i, text := range entries {
		name, err := parseInUse(text)
		if err != nil || name.Host == "" {
			return nil, refuseEntry("external", i, text, "HOST/REPOSITORY:TAG or HOST/REPOSITORY@DIGEST")
		}

		refs = append(refs, u.translate(s, name)...)
	}
	return refs, nil
}

// parseInUse parses a reference that must have a tag or a digest, because any word would pass for a name without them.
func parseInUse(text string) (oci.Reference, error) {
	name, err := oci.ParseReference(text)
	if err == nil && name.Tag == "" && name.Digest == "" {
		return oci.Reference{}, oci.ErrTagInvalid
	}
	return name, err
}

func refuseEntry(field string, index int, text, form string) error {
	return invalidf("entry %d of %s, %.200q, is not of the form %s, so the old list stays in effect",
		index+1, field, text, form)
}

// translate turns a reference with another host into the names that a pull through the mirror would use. A host that no
// upstream serves may be another name of this registry, so its images count if they exist here. Keeping an image too
// long is the safe error.
func (u inUse) translate(s *httpguard.Session, name oci.Reference) []images.Reference {
	repo := oci.Repo(name.Path)
	if mirrored, ok := u.mirror.Upstreams().Resolve(name.Host, repo); ok {
		return images.ReferencesIn(mirrored, name)
	}
	if slices.Contains(publicRegistries, name.Host) || !s.MayReport(repo) {
		return nil
	}

	isMissing := func(ref images.Reference) bool { return !u.images.Catalog.Has(ref) }
	return slices.DeleteFunc(images.ReferencesIn(repo, name), isMissing)
}

func (u inUse) remove(ctx context.Context, s *httpguard.Session, in client.NameRequest) (client.None, error) {
	_, err := s.Propose(ctx, fsm.DeleteDocument{Kind: fsm.KindInUse, Name: in.Name})
	if errors.Is(err, fsm.ErrDocumentUnknown) {
		err = apierr.New(404, apierr.NameUnknown, "no such list; `pier image in-use ls` shows the lists")
	}
	return client.None{}, err
}
