package images

import (
	"context"
	"encoding/json"
	"errors"
	"slices"
	"time"

	"pier/fsm"
	"pier/images/propose"
	"pier/internal/oci"
	"pier/internal/pattern"
)

// maxReportAge is how long a list of images in use counts as up to date.
const maxReportAge = 24 * time.Hour

// ErrListTooLarge is returned for a report of more images in use than one list can hold.
var ErrListTooLarge error = &RequestError{
	Reason: TooLarge,
	Message: "the list is too large, so the old list stays in effect; report each namespace or each group of hosts " +
		"in a list of its own",
}

// CheckListName returns a *RequestError if name is not valid for a list of images in use.
func CheckListName(name string) error {
	if !plainName.MatchString(name) {
		return refuse(Invalid, "a list name must consist of up to 64 lower-case letters, digits and . _ -")
	}
	return nil
}

// IsOld reports whether the list was last reported more than a day before now. An old list still protects its images.
func (l InUseList) IsOld(now time.Time) bool {
	return now.Sub(l.Reported) > maxReportAge
}

// InUseReport is a client's report of the images that run in one cluster or on one host.
type InUseReport struct {
	Name string
	Time time.Time
	// Owner is the account that the list will belong to. If it is empty, the list will belong to the administrators.
	Owner string
	// Team is the namespace against whose limit a new list counts. It is empty unless Owner is a namespace's robot.
	Team pattern.Namespace
	// ByAdmin allows replacing a list that belongs to the administrators.
	ByAdmin bool
	// Images holds references that have either a tag or a digest.
	Images []Reference
	// Resolve maps a reported repository name to the name in this registry, which can differ for a mirrored repository.
	Resolve func(oci.Repo) oci.Repo
	// MayReport reports whether the client has the report permission on a repository.
	MayReport func(oci.Repo) bool
}

// ReportInUse replaces a list of images in use, and returns the new list and the entries that it skipped. It skips
// images that the client may not report. The caller must check that the client may use the list's name.
//
// ReportInUse returns a *RequestError, and keeps the old list, if the new one would be empty or too large, if it would
// protect no image any more, if there are too many lists, or if the list has a different owner. It also returns the
// errors of GuardedLog.Propose.
func (r *Repositories) ReportInUse(
	ctx context.Context, caller propose.Caller, reported InUseReport,
) (InUseList, []Reference, error) {
	plan, err := r.PlanInUse(reported)
	if err != nil {
		return InUseList{}, nil, err
	}

	if err := r.deleteOrphanedLists(ctx, caller, plan.orphans); err != nil {
		return InUseList{}, nil, err
	}

	_, err = r.log.ProposeIf(ctx, caller, plan.command, func() error { return r.checkCapacity(plan.List, reported.Team) })
	return plan.List, plan.Skipped, err
}

// InUsePlan is a report of images in use that has been validated, but not yet stored.
type InUsePlan struct {
	// List is the list that replaces Old, which is empty for a first report.
	Old, List InUseList
	// Skipped holds the entries of the report that List leaves out.
	Skipped []Reference

	command fsm.Command
	orphans []fsm.Document
}

// Released returns the images that only the old list names.
func (p InUsePlan) Released() []Reference {
	stays := make(map[Reference]bool)
	for _, ref := range p.List.References() {
		stays[ref] = true
	}
	return slices.DeleteFunc(p.Old.References(), func(ref Reference) bool { return stays[ref] })
}

// PlanInUse returns what ReportInUse would store, or the *RequestError with which it would refuse the report.
func (r *Repositories) PlanInUse(reported InUseReport) (InUsePlan, error) {
	all, orphans, err := readInUse(r.state)
	if err != nil {
		return InUsePlan{}, err
	}

	var old InUseList
	if i := slices.IndexFunc(all, func(list InUseList) bool { return list.Name == reported.Name }); i >= 0 {
		old = all[i]
	}

	if old.AdminOnly && !reported.ByAdmin {
		return InUsePlan{}, refuse(Conflict,
			"the list %s belongs to the administrators; ask one of them to remove it with `pier image in-use rm`", old.Name)
	}

	list, skipped := reported.toList(old)
	if len(list.Tags) == 0 && len(list.Digests) == 0 {
		return InUsePlan{}, refuse(Invalid,
			"the list has no image that you may report, so the old list stays in effect")
	}

	// If Docker Hub is mirrored, any word in lower case passes for an image, even the one word of an error message.
	if !r.protectsAny(list) && r.protectsAny(old) {
		return InUsePlan{}, refuse(Invalid, "this registry has none of the list's images, such as %s, so the old list "+
			"stays in effect; if none of the old images is in use, remove the list with `pier image in-use rm`",
			list.References()[0])
	}

	if err := r.checkCapacity(list, reported.Team); err != nil {
		return InUsePlan{}, err
	}

	command, err := list.toCommand()
	return InUsePlan{Old: old, List: list, Skipped: skipped, command: command, orphans: orphans}, err
}

// protectsAny reports whether a list names a stored image, or a tag in the trash. An image that can't be looked up
// counts as stored.
func (r *Repositories) protectsAny(list InUseList) bool {
	return slices.ContainsFunc(list.References(), func(ref Reference) bool {
		_, err := ref.digestIn(r.state)
		if IsUnknown(err) && ref.Tag != "" {
			_, err = lastTarget(r.state, ref)
		}
		return !IsUnknown(err)
	})
}

// checkCapacity returns a *RequestError if a team can't store a list. The lists of a namespace's robots are counted
// separately, so that an owner can't use up everyone's lists by adding robots.
func (r *Repositories) checkCapacity(list InUseList, team pattern.Namespace) error {
	all, listsErr := InUseLists(r.state)
	rules, rulesErr := r.state.Access()
	if err := errors.Join(listsErr, rulesErr); err != nil {
		return err
	}

	isNew := true
	count := 0
	images := list.Len()

	for _, other := range all {
		home := pattern.Namespace(rules.RobotNamespaces[other.Owner])
		isNested := team != "" && team.Includes(home)

		if other.Name == list.Name {
			isNew = false
		} else if home == team || isNested {
			count++
			images += other.Len()
		}
	}

	switch {
	case team != "" && images > maxNamespaceImages:
		return refuse(TooLarge, "the robots of %s can report at most %d tags and digests together, so the old list "+
			"stays in effect; ask an administrator for a robot outside the namespace", team, maxNamespaceImages)
	case isNew && team != "" && count >= maxNamespaceLists:
		return refuse(Conflict, "the robots of %s have %d lists already; remove a robot that no longer reports",
			team, count)
	case isNew && count >= maxInUseLists:
		return refuse(Conflict, "there are %d lists already; remove one with `pier image in-use rm`", maxInUseLists)
	}
	return nil
}

// deleteOrphanedLists frees the space of the lists of removed accounts, which have no effect any more.
func (r *Repositories) deleteOrphanedLists(ctx context.Context, caller propose.Caller, orphans []fsm.Document) error {
	for _, orphan := range orphans {
		cmd := fsm.DeleteDocument{Kind: orphan.Kind, Name: orphan.Name, Expected: orphan.Generation}
		if _, err := r.log.Propose(ctx, caller, cmd); err != nil && !fsm.IsDocumentConflict(err) {
			return err
		}
	}
	return nil
}

// toList returns the list that replaces old, and the entries of the report that were skipped.
func (r InUseReport) toList(old InUseList) (list InUseList, skipped []Reference) {
	// Images that are already listed stay, so that narrowing a grant doesn't lead to the deletion of running images.
	wasListed := make(map[Reference]bool)
	for _, ref := range old.References() {
		wasListed[ref] = true
	}

	list = InUseList{Name: r.Name, Reported: r.Time, Owner: r.Owner, AdminOnly: r.Owner == ""}
	isListed := make(map[Reference]bool)
	for _, reported := range r.Images {
		ref := reported
		ref.Repo = r.Resolve(ref.Repo)
		if !r.MayReport(ref.Repo) && !wasListed[ref] {
			skipped = append(skipped, reported)
		} else if !isListed[ref] {
			isListed[ref] = true
			list.Add(ref)
		}
	}
	return list, skipped
}

// toCommand returns the command that stores the list. It returns ErrListTooLarge if the state can't hold the list.
func (l InUseList) toCommand() (fsm.Command, error) {
	body, err := json.Marshal(l)
	if err != nil {
		return nil, err
	}
	if len(body) > fsm.MaxLargeDocument {
		return nil, ErrListTooLarge
	}

	document := fsm.Document{Kind: fsm.KindInUse, Name: l.Name, Body: body}
	err = document.Check()
	if errors.Is(err, fsm.ErrDocumentTooBig) {
		return fsm.PutLargeDocument{Document: document}, nil
	}
	return fsm.PutDocument{Document: document, Overwrite: true}, err
}
