package admin

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"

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

// parseReport converts a request to a report, and names its list in the audit log.
func (u inUse) parseReport(s *httpguard.Session, in client.InUseRequest) (images.InUseReport, error) {
	report, err := u.newReport(s, in.Name)
	if err != nil {
		return images.InUseReport{}, err
	}
	s.Request.Object.Target = report.Name

	report.Images = slices.Concat(in.Images, u.localNames(s, in.External))
	if len(report.Images) > images.MaxInUse {
		return images.InUseReport{}, images.ErrListTooLarge
	}
	return report, nil
}

func (u inUse) set(ctx context.Context, s *httpguard.Session, in client.InUseRequest) (client.InUseList, error) {
	report, err := u.parseReport(s, in)
	if err != nil {
		return client.InUseList{}, err
	}

	list, skipped, err := u.images.Repositories.ReportInUse(ctx, s.Who(), report)
	if err != nil {
		return client.InUseList{}, err
	}
	return u.describeReported(list, skipped), nil
}

// test is the dry run of set.
func (u inUse) test(_ context.Context, s *httpguard.Session, in client.InUseRequest) (client.InUseList, error) {
	report, err := u.parseReport(s, in)
	if err != nil {
		return client.InUseList{}, err
	}

	plan, err := u.images.Repositories.PlanInUse(report)
	if err != nil {
		return client.InUseList{}, err
	}

	response := u.describeReported(plan.List, plan.Skipped)
	response.Released = convertAll(plan.Released(), images.Reference.String)
	return response, nil
}

func (u inUse) describeReported(list images.InUseList, skipped []string) client.InUseList {
	described := u.describe(list)
	described.Missing = append(described.Missing, convertAll(skipped, apierr.OneLine)...)
	return described
}

// localNames translates references with other hosts into the names that a pull through the mirror would use. A host
// that no upstream serves may be another name of this registry, so its images count if they exist here. Keeping an
// image too long is the safe error.
func (u inUse) localNames(s *httpguard.Session, external []string) []string {
	upstreams := u.mirror.Upstreams()

	var names []string
	for _, reference := range external {
		host, name, _ := strings.Cut(reference, "/")
		repoEnd := strings.IndexAny(name, ":@")
		if repoEnd < 0 {
			continue
		}

		repo, err := oci.ParseRepo(name[:repoEnd])
		if err != nil {
			continue
		}

		if mirrored, ok := upstreams.Resolve(host, repo); ok {
			names = append(names, string(mirrored)+name[repoEnd:])
		} else if !slices.Contains(publicRegistries, host) && s.MayReport(repo) && u.images.Catalog.Has(name) {
			names = append(names, name)
		}
	}
	return names
}

func (u inUse) remove(ctx context.Context, s *httpguard.Session, in client.NameRequest) (client.None, error) {
	_, err := s.Propose(ctx, fsm.DeleteDocument{Kind: fsm.KindInUse, Name: in.Name})
	if errors.Is(err, fsm.ErrDocumentUnknown) {
		err = apierr.New(404, apierr.NameUnknown, "no such list; `pier image in-use ls` shows the lists")
	}
	return client.None{}, err
}
