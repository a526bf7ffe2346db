package images

import (
	"context"
	"errors"
	"reflect"
	"slices"
	"strings"

	"github.com/opencontainers/go-digest"

	"pier/fsm"
	"pier/images/inspect"
	"pier/images/propose"
	"pier/images/report"
	"pier/internal/oci"
)

// The state keeps 100,000 events, so these limits keep each of them small.
const (
	// maxEventNames is how many tags and how many in-use lists an event names.
	maxEventNames = 10
	// maxEventText is the length in bytes at which an event truncates the texts from a report.
	maxEventText = 80
)

// maxJudgedImages is for how many images that share a platform the VEX statements are read. Thousands of rebuilds can
// share one, and the others are judged like the platform itself.
const maxJudgedImages = 20

// maxJudgedTeams is for how many nested namespaces the findings are judged. Deeper ones hear what the last of
// them hears.
const maxJudgedTeams = 4

// holder is an image that is or contains a scanned manifest.
type holder struct {
	digest digest.Digest
	tags   []oci.Tag
	places []*InUseList
}

// addFindings records in cmd what its manifest adds to the findings of the image that it is attached to. That is
// nothing unless the manifest holds a scan with a report.Change that isn't dismissed. If addFindings can't tell, it
// returns an error, so that no report is acknowledged without its event.
func (s *Scans) addFindings(ctx context.Context, caller propose.Caller, cmd *fsm.PutManifest, parsed oci.Parsed) error {
	cmd.Findings = nil
	cmd.TeamFindings = nil

	arrival, isAttachment := arrivalOf(caller, *cmd, parsed)
	if !isAttachment || !arrival.MayHoldScan() {
		return nil
	}

	// The earlier reports and the statements may have been pushed through other nodes.
	if err := s.log.WaitLatest(ctx, caller); err != nil {
		return err
	}

	subject, err := s.state.StatManifest(cmd.Repo, arrival.Subject)
	if err != nil {
		return IgnoreUnknown(err)
	}

	// A comparison inspects all attachments of the image, as a gate does.
	ctx, turn, err := s.gate.awaitInspection(ctx, caller)
	if err != nil {
		return err
	}
	defer caller.EndTurn(turn)

	comparison, err := s.reports.Compare(ctx, cmd.Repo, arrival)
	if err != nil {
		return documentUnavailable(err)
	}
	if comparison == nil {
		return nil
	}

	holders, err := s.holdersOf(ctx, cmd.Repo, subject.Digest)
	if err != nil {
		return err
	}

	audiences, err := s.audiencesOf(caller, cmd.Repo)
	if err != nil {
		return err
	}

	var heard []fsm.TeamFindings
	for _, trust := range audiences {
		findings, err := s.describeNews(ctx, comparison.For(trust), *cmd, subject, holders)
		if err != nil {
			return documentUnavailable(err)
		}
		heard = append(heard, fsm.TeamFindings{Namespace: trust.Namespace, Findings: findings})
	}

	s.recordNews(cmd, heard)
	return nil
}

// audiencesOf returns whose dismissals count for the administrators, and then for each team around a repository, the
// outermost first. As at a gate, a team can dismiss a finding only for itself and for the teams within it.
func (s *Scans) audiencesOf(caller propose.Caller, repo oci.Repo) ([]*report.Trust, error) {
	teams, err := caller.Permissions.NamespacesAround(repo)
	if err != nil {
		return nil, err
	}
	if len(teams) == 0 {
		return []*report.Trust{{}}, nil // The administrators have chosen everyone who can attach a statement.
	}

	gates, err := s.state.ScanGates(repo)
	if err != nil {
		return nil, err
	}

	// A statement is silent only if none of the administrators' gates would refuse the image.
	gates = slices.DeleteFunc(gates, func(gate fsm.ScanGate) bool { return gate.Namespace != "" })

	var trusted []string
	if len(gates) > 0 {
		trusted = slices.DeleteFunc(slices.Clone(gates[0].Trusted), func(name string) bool {
			return slices.ContainsFunc(gates, func(gate fsm.ScanGate) bool { return !slices.Contains(gate.Trusted, name) })
		})
	}

	authors := *s.authors.Load()
	isScanner := func(document *report.Attached) bool {
		return authors.IsScanner(document.By, document.Pushed, repo, true)
	}
	audiences := []*report.Trust{s.newTrust(isScanner, "", trusted)}

	slices.Sort(teams)
	for _, team := range teams[:min(len(teams), maxJudgedTeams)] {
		audiences = append(audiences, &report.Trust{Namespace: team})
	}
	return audiences, nil
}

// recordNews puts what each audience of audiencesOf hears into cmd, unless nobody hears anything. A team needs no entry
// if it hears the same as the audience around it.
func (s *Scans) recordNews(cmd *fsm.PutManifest, heard []fsm.TeamFindings) {
	isSame := func(a, b fsm.TeamFindings) bool { return reflect.DeepEqual(a.Findings, b.Findings) }
	heard = slices.CompactFunc(heard, isSame)

	// Until the upgrade is finalized, the teams hear what the administrators hear.
	if s.state.AwaitsFinalization(fsm.PutManifest{TeamFindings: heard[1:]}) {
		heard = heard[:1]
	}

	if len(heard) > 1 || heard[0].Findings.New.Sum() > 0 {
		cmd.Findings = &heard[0].Findings
		cmd.TeamFindings = heard[1:]
	}
}

// describeNews returns the findings of an event about the report that cmd stores. They are zero if all holders dismiss
// all changes.
func (s *Scans) describeNews(
	ctx context.Context, c *report.Comparison, cmd fsm.PutManifest, subject fsm.ManifestInfo, holders []holder,
) (fsm.NewFindings, error) {
	affected, err := selectAffected(ctx, c, subject.Digest, holders)
	if err != nil || len(affected) == 0 {
		return fsm.NewFindings{}, err
	}

	findings, err := describeChanges(ctx, c)
	if err != nil {
		return fsm.NewFindings{}, err
	}
	findings.Report = cmd.Digest
	nameImages(findings, affected)

	indexes, _ := s.state.IndexesOf(cmd.Repo, subject.Digest, 1) // The platform is only a label.
	findings.Platform = shorten(platformOf(s.inspector.Inspect(ctx, cmd.Repo), subject.Digest, indexes))

	findings.ImagePushed = s.pushTime(cmd.Repo, subject, findings)
	return *findings, nil
}

// pushTime returns when a scanned manifest was first pushed, in Unix milliseconds. An import keeps that time only in
// tags. The untagged images that it pins are of unknown age, and get the time 0.
func (s *Scans) pushTime(repo oci.Repo, scanned fsm.ManifestInfo, findings *fsm.NewFindings) uint64 {
	// If a lookup fails, the manifest's own time counts, which announces more rather than less.
	tag, _ := s.state.StatTag(repo, findings.Tag)
	reasons, _ := s.state.WhyIn(repo, findings.Image)

	if slices.ContainsFunc(reasons, func(reason fsm.Reason) bool { return reason.Pinned }) {
		return 0
	}
	return uint64(max(report.Earliest(scanned.Created, tag.Pushed).UnixMilli(), 0))
}

// arrivalOf reports whether a push attaches a manifest to an image, in a form from which reports are read.
func arrivalOf(caller propose.Caller, cmd fsm.PutManifest, parsed oci.Parsed) (report.Arrival, bool) {
	tagged := slices.IndexFunc(cmd.Tags, inspect.IsAttachmentTag)
	if (parsed.Subject == "" && tagged < 0) || parsed.Size > inspect.MaxDecoded {
		return report.Arrival{}, false
	}

	manifest, err := inspect.DecodeManifest(cmd.Body)
	if err != nil {
		return report.Arrival{}, false // Pages and gates report the attachment as unreadable.
	}

	if parsed.Subject == "" {
		return report.NewArrival(inspect.DescribeTagged(cmd.Tags[tagged], cmd.Digest), manifest, caller.Name), true
	}

	referrer := inspect.DescribeReferrer(oci.Descriptor{
		MediaType: parsed.MediaType, Digest: cmd.Digest, ArtifactType: parsed.ArtifactType, Annotations: manifest.Annotations,
	})
	referrer.Subject = parsed.Subject
	return report.NewArrival(referrer, manifest, caller.Name), true
}

// holdersOf returns the live images that are or contain a manifest. Those with a tag come first, because everyone who
// may pull can see them. If there are none, as before the release of a gated image, it returns the newest image without
// a tag.
func (s *Scans) holdersOf(ctx context.Context, repo oci.Repo, d digest.Digest) ([]holder, error) {
	lists, err := InUseLists(s.state)
	if err != nil {
		return nil, err
	}

	live, err := LivenessIn(s.state, s.inspector, lists, repo)
	if err != nil {
		return nil, err
	}

	indexes, err := s.state.IndexesOf(repo, d, fsm.MaxIndexes)
	if err != nil && !errors.Is(err, fsm.ErrTooManyIndexes) {
		return nil, err
	}
	candidates := slices.Concat(indexes, []digest.Digest{d})

	var tagged, running []holder
	for _, image := range candidates {
		tags, err := s.imageTags(repo, image, "", maxEventNames+1)
		if err != nil {
			return nil, err
		}

		h := holder{digest: image, tags: tags, places: live.Of(repo, "", image)}
		if len(tags) > 0 {
			tagged = append(tagged, h)
		} else if live.names(repo, image) || live.isUntaggedImage(ctx, image) {
			running = append(running, h)
		}
	}

	if len(running)+len(tagged) == 0 {
		return []holder{{digest: candidates[0]}}, nil
	}
	return append(tagged, running...), nil
}

// selectAffected returns the holders of a subject that don't dismiss all changes.
func selectAffected(
	ctx context.Context, c *report.Comparison, subject digest.Digest, holders []holder,
) ([]holder, error) {
	judged := min(len(holders), maxJudgedImages)

	var affected []holder
	for _, h := range holders[:judged] {
		isAffected, err := c.Affects(ctx, h.digest)
		if err != nil {
			return nil, err
		}
		if isAffected {
			affected = append(affected, h)
		}
	}
	if judged == len(holders) {
		return affected, nil
	}

	isAffected, err := c.Affects(ctx, subject)
	if isAffected {
		affected = append(affected, holders[judged:]...)
	}
	return affected, err
}

// describeChanges fills in the fields of an event that come from the report.
func describeChanges(ctx context.Context, c *report.Comparison) (*fsm.NewFindings, error) {
	open, changes, done, err := c.Results(ctx)
	if err != nil {
		return nil, err
	}
	defer done()

	findings := &fsm.NewFindings{Tool: shorten(c.Tool), IsFirstScan: c.IsFirst}

	for _, finding := range open {
		findings.Total[slices.Index(fsm.Severities, finding.Severity.String())]++
		if finding.Fixed != "" {
			findings.Fixable++
		}
	}

	for _, change := range changes {
		findings.New[slices.Index(fsm.Severities, change.Severity.String())]++

		// One vulnerability often affects several packages from the same source.
		isNamed := func(named fsm.Finding) bool { return named.ID == shorten(change.ID) }
		if len(findings.Worst) < maxNamedFindings && !slices.ContainsFunc(findings.Worst, isNamed) {
			findings.Worst = append(findings.Worst, describeChange(change))
		}
	}
	return findings, nil
}

func describeChange(change report.Change) fsm.Finding {
	finding := fsm.Finding{
		ID:       shorten(change.ID),
		Severity: change.Severity.String(),
		Package:  shorten(change.Package),
		Version:  shorten(change.Version),
		Fixed:    shorten(change.Fixed),
	}
	if change.WasKnown {
		finding.Previous = change.Previous.String()
	}
	return finding
}

// nameImages fills in the fields of an event that say which images are affected, and where they run.
func nameImages(findings *fsm.NewFindings, affected []holder) {
	findings.Image = affected[0].digest
	if tags := affected[0].tags; len(tags) > 0 {
		findings.Tag = tags[0]
	}

	var tags []oci.Tag
	var places []string
	for _, h := range affected {
		tags = append(tags, h.tags...)
		for _, list := range h.places {
			if !slices.Contains(places, list.Name) {
				places = append(places, list.Name)
			}
		}
	}

	findings.Tags = tags[:min(len(tags), maxEventNames)]
	findings.MoreTags = len(tags) > maxEventNames
	findings.Places = places[:min(len(places), maxEventNames)]
	findings.MorePlaces = len(places) > maxEventNames
}

// shorten truncates a text to about maxEventText bytes.
func shorten(text string) string {
	if len(text) <= maxEventText {
		return text
	}
	return strings.ToValidUTF8(text[:maxEventText], "") + "…"
}
