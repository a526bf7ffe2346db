package admin

import (
	"cmp"
	"context"
	"errors"

	"pier/api/access"
	"pier/api/apierr"
	"pier/api/client"
	"pier/fsm"
	"pier/images"
	"pier/images/mirror"
)

// inUse serves the calls that manage in-use lists. Clients use these lists to report which images they are running, so
// that retention policies and garbage collection keep those images.
type inUse struct {
	accessGuard
	mirror *mirror.Mirror
	images *images.Images
}

func (u inUse) routes() []route {
	return []route{
		callRoute(client.ListInUse, latest(get(u.list))),
		callRoute(client.SetInUse, latest(u.set)),
		callRoute(client.RemoveInUse, u.remove),
	}
}

func (u inUse) list(context.Context) ([]client.InUseList, error) {
	lists, err := images.InUseLists(u.state)
	return convertAll(lists, u.describe), err
}

func (u inUse) describe(list images.InUseList) client.InUseList {
	described := client.InUseList{
		InUse:  client.InUse{Name: list.Name, Reported: list.Reported},
		Images: []string{},
		Old:    list.IsOld(u.access.Now()),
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

func clientUses(lists []*images.InUseList) []client.InUse {
	var uses []client.InUse
	for _, list := range lists {
		uses = append(uses, client.InUse{Name: list.Name, Reported: list.Reported})
	}
	return uses
}

// listName returns the name of the in-use list that a request replaces, which defaults to the caller's own name. While
// access control is on, only administrators may request a different name.
func (u inUse) listName(s *access.Session, requested string) (string, error) {
	snapshot, err := u.access.Snapshot()
	if err != nil {
		return "", err
	}

	own := ""
	if s.Caller().IsLoggedIn() {
		own = s.Caller().Name
	}

	name := cmp.Or(requested, own)
	mayChoose := s.IsAdmin() || !snapshot.Permissions.On()

	switch {
	case !mayChoose && own == "":
		return "", access.ErrLogin
	case !mayChoose && name != own:
		return "", apierr.New(403, apierr.Denied,
			"only administrators may replace other in-use lists; your own list is named %s", own)
	case name == "":
		return "", invalid(errors.New("the list needs a name, such as that of the cluster; add --name"))
	case name != own:
		return name, images.CheckListName(name)
	}
	return name, nil
}

func (u inUse) set(ctx context.Context, s *access.Session, in client.InUseRequest) (client.InUseList, error) {
	name, err := u.listName(s, in.Name)
	if err != nil {
		return client.InUseList{}, err
	}
	s.Request.Object.Target = name

	if len(in.Images) > client.MaxInUse {
		return client.InUseList{}, images.ErrListTooLarge
	}

	list, skipped, err := u.images.Leases.Report(ctx, images.InUseReport{
		Name:    name,
		Time:    u.access.Now().UTC(),
		Images:  in.Images,
		MayPull: s.MayPull,
		Resolve: func(repo fsm.Repo) fsm.Repo {
			resolved, _ := u.mirror.Upstreams().Resolve("", repo)
			return resolved
		},
	})
	if err != nil {
		return client.InUseList{}, err
	}

	response := u.describe(list)
	response.Missing = append(response.Missing, convertAll(skipped, apierr.OneLine)...)
	return response, nil
}

func (u inUse) remove(ctx context.Context, s *access.Session, in client.NameRequest) (client.None, error) {
	_, err := removeDocument(fsm.KindInUse)(ctx, s, in)
	if errors.Is(err, fsm.ErrDocumentUnknown) {
		err = apierr.New(404, apierr.NameUnknown, "no such list; `pier in-use ls` shows the lists")
	}
	return client.None{}, err
}
