package admin

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/api/apierr"
	"pier/api/client"
	"pier/blobsync"
	"pier/fsm"
	"pier/images"
	"pier/internal/disk"
	"pier/internal/model"
	"pier/internal/oci"
	"pier/internal/outcome"
)

// This file turns the work that keeps failing into findings. Unlike the other checks, it needs to know no cause.

const (
	// maxErrorLength limits the error in a finding, in bytes.
	maxErrorLength = 600
	// causeTimeout limits the search for a cause in the cluster's status.
	causeTimeout = 6 * time.Second
)

// explanations lists, for some errors, the checks that describe their causes better. Work that fails with any other
// error is always reported, so that one known problem can't hide an unknown one.
var explanations = map[error][]client.CheckName{
	model.ErrUnavailable:     {client.QuorumCheck, client.PushesCheck, client.StateCheck, client.MembershipCheck},
	images.ErrNoMajority:     {client.QuorumCheck, client.StateCheck, client.WritesCheck},
	fsm.ErrHalted:            {client.StateCheck},
	disk.ErrNoSpace:          {client.DiskCheck, client.DataDiskCheck},
	disk.ErrFaulty:           {client.WritesCheck},
	disk.ErrHangs:            {client.WritesCheck},
	blobsync.ErrNodesFull:    {client.PushesCheck},
	blobsync.ErrNoSecondCopy: {client.QuorumCheck, client.PushesCheck},
	blobsync.ErrNoHolder:     {client.BlobsCheck, client.RedundancyCheck},
	model.ErrBucket:          {client.BucketCheck, client.BlobsCheck},
}

// addFailingWork returns this node's findings, with one for each kind of failing work that no check explains.
// ofCluster is the result of checkClusterCauses.
func (d Doctor) addFailingWork(findings, ofCluster []client.Finding) []client.Finding {
	previous := d.latestCauses()

	var added []client.Finding
	for _, failure := range d.node.Outcomes.Failures() {
		general := d.describeFailure(failure)
		isCause := func(f client.Finding) bool { return explains(f, failure) }

		ownCause := slices.IndexFunc(findings, isCause)

		switch {
		case slices.ContainsFunc(ofCluster, isCause):
		case ownCause >= 0:
			findings[ownCause] = inPlaceOf(general, findings[ownCause])
		case slices.ContainsFunc(previous, isCause):
			// The cause has been repaired, so the failures that it has left behind must not become a new problem.
			d.node.Outcomes.Forget(failure.Work)
		default:
			findings = slices.DeleteFunc(findings, func(f client.Finding) bool { return f.Check == general.Check })
			added = append(added, general)
		}
	}

	d.causes.Store(new(slices.Concat(ofCluster, findings)))
	return append(findings, added...)
}

// inPlaceOf returns the finding of a check that replaces a general one. Knowing the cause doesn't end an outage.
func inPlaceOf(general, specific client.Finding) client.Finding {
	if general.Critical && !specific.Critical {
		specific.Critical = true
		specific.FailingSince = general.FailingSince
	}
	return specific
}

// latestCauses returns the findings that the last call of addFailingWork has considered. Don't change them.
func (d Doctor) latestCauses() []client.Finding {
	return *cmp.Or(d.causes.Load(), new([]client.Finding))
}

// checkClusterCauses runs the cluster-wide checks that can explain this node's failing work, if it has any. A
// halted node can't judge its cluster.
func (d Doctor) checkClusterCauses(ctx context.Context) []client.Finding {
	if len(d.node.Outcomes.Failures()) == 0 || d.state.Halted() != nil {
		return nil
	}

	ctx, cancel := context.WithTimeout(ctx, causeTimeout)
	defer cancel()

	status, err := d.cluster.Status(ctx)
	if err != nil {
		return nil
	}

	return slices.Concat([]client.Finding{checkQuorumInStatus(status)}, checkPushes(status), checkPlacement(status))
}

// explains reports whether a finding names the cause of a failure.
func explains(finding client.Finding, failure outcome.Failure) bool {
	if finding.Level != client.LevelProblem {
		return false
	}

	if _, service := failure.Work.Split(); service != "" {
		return finding.Check == client.CheckName(failure.Work)
	}

	if failure.Work == outcome.Handshakes {
		return finding.Check == client.CertificateCheck || finding.Check == client.HostnamesCheck
	}

	for err, checks := range explanations {
		if errors.Is(failure.Err, err) && slices.Contains(checks, finding.Check) {
			return true
		}
	}
	return false
}

// failingWork returns a finding for each kind of work that is failing now, without running any check. If the previous
// checks have explained a failure, their finding stands in for it.
func (d Doctor) failingWork() []client.Finding {
	checked := d.latestCauses()

	var findings []client.Finding
	for _, failure := range d.node.Outcomes.Failures() {
		cause := slices.IndexFunc(checked, func(f client.Finding) bool { return explains(f, failure) })
		if cause >= 0 {
			findings = append(findings, checked[cause])
		} else {
			findings = append(findings, d.describeFailure(failure))
		}
	}

	return attributeTo(d.node.Name, findings)
}

func (d Doctor) failingWorkForPeer(*http.Request) ([]client.Finding, error) {
	return d.failingWork(), nil
}

func (d Doctor) describeFailure(failure outcome.Failure) client.Finding {
	since := failure.Since.UTC().Truncate(time.Second)

	finding := client.Problem(client.CheckName(failure.Work),
		client.Textf("%s has been failing since %s: %s",
			describeWork(failure.Work), since.Format(time.RFC3339), describeError(failure.Err)),
		"fix the cause that the error names; docs/runbooks/server-errors.md has the next steps")
	finding.FailingSince = since

	shutsOutAllClients := errors.Is(failure.Err, outcome.ErrUnprovenCertificate)
	finding.Critical = shutsOutAllClients || d.affectsSeveralImages(failure.Subjects)
	return finding
}

// describeError returns an error as one safe line. It includes the cause that clients aren't told.
func describeError(err error) string {
	text := err.Error()

	unavailable, ok := errors.AsType[*model.UnavailableError](err)
	if ok && unavailable.Err != nil && !strings.Contains(text, unavailable.Err.Error()) {
		text += " (" + unavailable.Err.Error() + ")"
	}

	text = strings.ReplaceAll(text, "\n", "; ")
	return apierr.Excerpt(text, maxErrorLength)
}

// affectsSeveralImages reports whether no single image contains all the subjects.
func (d Doctor) affectsSeveralImages(subjects []outcome.Subject) bool {
	if len(subjects) < 2 {
		return false
	}

	common := d.imagesWith(subjects[0])
	for _, subject := range subjects[1:] {
		others := d.imagesWith(subject)
		common = slices.DeleteFunc(common, func(image digest.Digest) bool { return !slices.Contains(others, image) })
		if len(common) == 0 {
			return true
		}
	}
	return false
}

// imagesWith returns a subject's own digest, and those of the manifests that contain it. Content that can't be looked
// up counts as an image of its own.
func (d Doctor) imagesWith(subject outcome.Subject) []digest.Digest {
	repo := oci.Repo(subject.Repository)
	content, err := d.state.ResolveTag(repo, oci.Tag(subject.Reference))
	if err != nil {
		content = digest.Digest(subject.Reference)
	}
	if content.Validate() != nil {
		return []digest.Digest{digest.FromString(subject.Repository + ":" + subject.Reference)}
	}

	found := []digest.Digest{content}
	reasons, _ := d.state.WhyIn(repo, content)
	for _, reason := range reasons {
		found = append(found, reason.Path...)
	}
	return found
}

// describeWork names work as the subject of a sentence.
func describeWork(work outcome.Work) client.Text {
	kind, service := work.Split()

	return map[outcome.Work]client.Text{
		outcome.LayerPulls:     client.Textf("pulling layers"),
		outcome.ManifestPulls:  client.Textf("pulling manifests"),
		outcome.LayerPushes:    client.Textf("pushing layers"),
		outcome.ManifestPushes: client.Textf("pushing manifests"),
		outcome.Listings:       client.Textf("listing repositories, tags or referrers"),
		outcome.Deletions:      client.Textf("deleting images"),
		outcome.Logins:         client.Textf("logging in"),
		outcome.Connections:    client.Textf("accepting connections"),
		outcome.Handshakes:     client.Textf("connecting over TLS"),
		outcome.Admission:      client.Textf("accepting requests"),
		outcome.ProxiedUploads: client.Textf("receiving layers through the proxy"),
		outcome.Runs:           client.Textf("keeping the node running"),
		outcome.Provider:       client.Textf("logging in through the provider %s", service),
		outcome.Issuer:         client.Textf("logging in with ID tokens from %s", service),
		outcome.Upstream:       client.Textf("pulling from the upstream %s", service),

		outcome.AuditLog:     client.Textf("writing the audit log"),
		outcome.Cleanup:      client.Textf("cleaning up expired images"),
		outcome.Compaction:   client.Textf("compacting the state file"),
		outcome.Eviction:     client.Textf("evicting mirrored layers"),
		outcome.FileCleanup:  client.Textf("cleaning up the files of deleted images"),
		outcome.FileDeletion: client.Textf("freeing the space of removed files"),
		outcome.Finalization: client.Textf("finalizing the upgrade"),
		outcome.Membership:   client.Textf("changing the cluster's members"),
		outcome.PullRecords:  client.Textf("recording which images were pulled"),
		outcome.Replication:  client.Textf("replicating layers"),
		outcome.Retention:    client.Textf("applying the retention policies"),
		outcome.Scrub:        client.Textf("scrubbing the disk"),
		outcome.Syncs:        client.Textf("syncing from upstreams"),
	}[kind]
}
