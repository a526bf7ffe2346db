package inspect

import (
	"cmp"
	"errors"
	"slices"
	"strings"
	"sync"

	"github.com/opencontainers/go-digest"

	"pier/fsm"
	"pier/internal/oci"
)

// These limits bound the length of the results. The budget of the Inspection bounds the work.
const (
	maxAttachments = 4000
	maxMembers     = 32
)

// errTooMany means that a listing has reached one of its limits.
var errTooMany = errors.New("the image has too many platforms or attachments to list")

// recentBuilds is from how many indexes a platform borrows each type of attachment. A pipeline that attaches an SBOM
// to every build thus neither exceeds a limit, nor crowds out the VEX statements of an older release. All
// attestations of cosign 2 count as one type.
const recentBuilds = 10

// Members returns the entries of the index d that a client could run, even if the repository lacks them so far. It
// returns nothing for other manifests. If there may be more entries, because the index is very large or can't be read,
// Members returns those that it has found together with an error.
func (in *Inspection) Members(d digest.Digest) ([]Entry, error) {
	l := in.newListing()
	members := l.members(l.entries(d))
	return members, l.result()
}

// Attachments lists the signatures, SBOMs, reports and other artifacts of an image, for all commands and pages. It
// finds them among the referrers, under cosign's tags, and in the attestations that BuildKit adds to an index.
//
// The image's own attachments come first. They are followed by those that it borrows from the indexes that list it
// and, for an index, by those of its platforms. If the list may be incomplete, it comes together with an error.
//
// An index has only its own BuildKit attestations. A platform has those of its newest build, and those of the build
// that SBOMBuild finds. Whether a build still has a tag doesn't change which documents count for the platform.
func (in *Inspection) Attachments(d digest.Digest) ([]Attachment, error) {
	l := in.newListing()
	l.addAttachedTo(d)

	own := len(l.found)
	l.addBorrowed(d)
	for i := own; i < len(l.found); i++ {
		l.found[i].Borrowed = l.found[i].Subject != d
	}

	common := len(l.found)
	entries := l.entries(d)
	members := l.members(entries)
	for _, entry := range entries {
		l.addAttestation(entry)
	}
	for _, member := range members {
		for _, subject := range member.path() {
			l.addAttachedTo(subject)
		}
	}
	for i := common; i < len(l.found); i++ {
		l.found[i].limitTo(members)
	}

	return l.found, l.result()
}

// AppliesTo reports whether an attachment in the list of an index describes the given member of that index.
func (a Attachment) AppliesTo(member digest.Digest) bool {
	return !a.Partial || slices.Contains(a.members, member)
}

// limitTo records which members of an index an attachment describes.
func (a *Attachment) limitTo(members []Entry) {
	a.Partial = true
	for _, member := range members {
		if slices.Contains(member.path(), a.Subject) {
			a.members = append(a.members, member.Digest)
		}
		if member.Digest == a.Subject {
			a.Platform = member.PlatformName()
		}
	}
}

// path returns the digests of the entry and of the nested indexes that lead to it.
func (e Entry) path() []digest.Digest {
	return append([]digest.Digest{e.Digest}, e.within...)
}

// PlatformName returns a name such as "linux/arm64", or "" if the index doesn't give the entry's platform.
func (e Entry) PlatformName() string {
	if !e.Platform.IsKnown() {
		return ""
	}
	return e.Platform.String()
}

// listing collects the attachments of one image.
type listing struct {
	*Inspection

	found    []Attachment
	listed   map[[2]digest.Digest]bool // the subject and the digest of each attachment in found
	subjects map[digest.Digest]bool    // the manifests whose tags and referrers have been read
	firstErr error                     // why the results may lack something
}

func (in *Inspection) newListing() *listing {
	return &listing{
		Inspection: in,
		listed:     make(map[[2]digest.Digest]bool),
		subjects:   make(map[digest.Digest]bool),
	}
}

// add lists an attachment once, and reports whether the list can take more.
func (l *listing) add(subject digest.Digest, a Attachment) bool {
	if len(l.found) == maxAttachments {
		l.note(errTooMany)
		return false
	}

	if key := [2]digest.Digest{subject, a.Digest}; !l.listed[key] {
		l.listed[key] = true
		a.Subject = subject
		l.found = append(l.found, a)
	}
	return true
}

// addAttachedTo adds the referrers of a manifest, and the artifacts under cosign's tags.
func (l *listing) addAttachedTo(subject digest.Digest) {
	l.visitAttachedTo(subject, func(a Attachment) bool { return l.add(subject, a) })
}

// visitAttachedTo calls visit for the attachments of a subject that it hasn't seen yet, until visit returns false. It
// skips BuildKit's attestations, which are found through their indexes.
func (l *listing) visitAttachedTo(subject digest.Digest, visit func(Attachment) bool) {
	if l.subjects[subject] {
		return
	}
	l.subjects[subject] = true

	for _, tag := range fsm.AttachedTags(subject) {
		target, err := l.reader.state.ResolveTag(l.repo, tag)
		if err != nil {
			l.note(ignoreMissing(err))
			continue
		}

		attachment := DescribeTagged(tag, target)
		if attachment.Role != RoleReferrers && !visit(attachment) {
			return
		}
	}

	if l.fallbackSize(subject) > MaxListed {
		l.note(errTooMany)
	}

	err := l.Referrers(subject, fsm.ReferrerQuery{SkipBuilds: true}, func(referrer oci.Descriptor) bool {
		return visit(DescribeReferrer(referrer))
	})
	l.note(err)
}

// attachmentType is what tells the sorts of attachments apart without reading them.
type attachmentType struct{ kind, format, declared string }

// addBorrowed adds the attachments of the recent indexes that list d, and the attestations of its newest build.
func (l *listing) addBorrowed(d digest.Digest) {
	isTagged := sync.OnceValue(func() bool { return l.reader.state.IsTagged(l.repo, d) })

	sources := make(map[attachmentType][]digest.Digest)
	isAttested := false
	examined := 0

	for index, err := range l.Indexes(d) {
		if err != nil {
			l.note(err)
			return
		}

		needsAttestation := !isAttested && examined < recentBuilds
		if !needsAttestation && !index.HasAttachments {
			continue
		}

		isWithheld := !index.IsTagged && isTagged()
		if index.HasAttachments {
			l.borrowFrom(index.Digest, isWithheld, sources)
		}
		if isWithheld {
			continue
		}

		examined++
		if needsAttestation {
			isAttested = l.addAttestationsIn(index.Digest, d)
		}
	}

	if l.addBorrowedSBOM(d) {
		return
	}
	if !isAttested {
		l.addUnlistedAttestation(d)
	}
}

// addBorrowedSBOM adds the BuildKit attestation from which a platform borrows its SBOM, and reports whether there is
// one. An attestation names only its platform, so it needn't be withheld. An unreadable build is passed over, because
// it must not change the verdict of a platform that merely appears in it.
func (l *listing) addBorrowedSBOM(platform digest.Digest) bool {
	search, err := l.SBOMBuild(platform)
	if err != nil || search.Build == "" {
		l.note(err)
		return false
	}

	isAttested, err := l.attestsSBOM(search.Build, platform)
	if err != nil || !isAttested {
		return false
	}

	l.addAttestationsIn(search.Build, platform)
	return true
}

// borrowFrom adds the attachments of an index, apart from the types that enough newer indexes have supplied. sources
// records those indexes.
func (l *listing) borrowFrom(index digest.Digest, isWithheld bool, sources map[attachmentType][]digest.Digest) {
	l.visitAttachedTo(index, func(a Attachment) bool {
		key := attachmentType{kind: a.Kind, format: a.Type, declared: a.Declared}
		if !slices.Contains(sources[key], index) {
			if len(sources[key]) == recentBuilds {
				return true
			}
			sources[key] = append(sources[key], index)
		}

		a.Withheld = isWithheld
		return l.add(index, a)
	})
}

// addAttestationsIn adds the attestations that an index lists for a platform, and reports whether there are any.
func (l *listing) addAttestationsIn(index, platform digest.Digest) bool {
	before := len(l.found)
	for _, entry := range l.entries(index) {
		if entry.Attests() == platform {
			l.addAttestation(entry)
		}
	}
	return len(l.found) > before
}

// addUnlistedAttestation adds one BuildKit attestation of a platform that was tagged or copied without its index.
func (l *listing) addUnlistedAttestation(platform digest.Digest) {
	query := fsm.ReferrerQuery{ArtifactType: oci.TypeBuildAttestation}
	err := l.Referrers(platform, query, func(referrer oci.Descriptor) bool {
		l.add(platform, buildAttestation(referrer.Digest))
		return false
	})
	l.note(err)
}

func buildAttestation(d digest.Digest) Attachment {
	return Attachment{Kind: "Attestation", Type: "BuildKit", Digest: d}
}

// addAttestation adds an entry of an index if it is a BuildKit attestation that the repository has.
func (l *listing) addAttestation(entry Entry) {
	if entry.IsAttestation() && l.Has(entry.Digest) {
		l.add(entry.Attests(), buildAttestation(entry.Digest))
	}
}

// entries returns the entries of the index d, or nothing if d is another kind of manifest.
func (l *listing) entries(d digest.Digest) []Entry {
	entries, err := l.EntriesOf(d, MaxDecoded)
	l.note(ignoreMissing(err))
	return entries
}

// members selects the entries of an index that a client could run.
func (l *listing) members(entries []Entry) []Entry {
	var members []Entry
	for _, entry := range entries {
		if !l.couldRun(entry) {
			continue
		}

		if len(members) == maxMembers {
			l.note(errTooMany)
			break
		}
		members = append(members, entry)
	}
	return members
}

// couldRun ignores the annotations of an entry, as runtimes do. A missing entry may arrive later, and be anything.
func (l *listing) couldRun(entry Entry) bool {
	if l.Has(entry.Digest) {
		return !l.isFile(entry.Digest)
	}

	// A pull-through cache rarely has BuildKit's attestations, because no runtime selects their platform.
	repo, _ := l.reader.state.RepoInfo(l.repo)
	isUncachedAttestation := repo.Upstream != "" && entry.Platform.OS == "unknown" && !IsIndex(entry.MediaType)

	// The index of a build cache lists layers instead of manifests.
	_, err := l.reader.state.Blob(l.repo, entry.Digest)
	isLayer := err == nil && !strings.Contains(entry.MediaType, "manifest") && !IsIndex(entry.MediaType)

	return !isUncachedAttestation && !isLayer
}

// note records why the results may lack something, unless err is nil.
func (l *listing) note(err error) {
	l.firstErr = cmp.Or(l.firstErr, err)
}

// result returns an error if the results so far may lack something.
func (l *listing) result() error {
	return cmp.Or(l.Err(), l.firstErr)
}

// ignoreMissing drops the error for a manifest or a tag that the repository is known not to have.
func ignoreMissing(err error) error {
	if errors.Is(err, fsm.ErrManifestUnknown) {
		return nil
	}
	return err
}
