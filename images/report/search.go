package report

import (
	"cmp"
	"context"
	"iter"
	"slices"
	"strings"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/fsm"
	"pier/images/inspect"
	"pier/internal/oci"
)

const (
	maxImageMatches = 100 // how many matches are listed for one image
	maxImageTags    = 10  // how many tags are listed for one image
	maxPageMatches  = 500 // a page ends after the image that brings it to this many matches

	// maxCompleteMatches replaces maxImageMatches in a complete search. It only keeps a page small enough for clients.
	maxCompleteMatches = 10_000
	// maxPageText limits the bytes of text in the matches of a page, which stay in memory after their turn. A page ends
	// at a quarter of that, so that its last image is cut only if it has several MiB itself.
	maxPageText = 4 << 20

	// searchTime is the time after which a page of results is ended early. It is also the timeout for each image.
	searchTime = 4 * time.Second

	// afterRepository is the position that follows all images of a repository.
	afterRepository = "~~"
)

// Scope selects the images to search in each repository.
type Scope func(oci.Repo) (RepositoryScope, error)

// RepositoryScope selects the images to search in one repository.
type RepositoryScope interface {
	// IncludesTagged reports whether a tagged image should be searched.
	IncludesTagged(digest.Digest) bool
	// UntaggedImages iterates over the images without a tag that should be searched too, sorted by digest.
	UntaggedImages(ctx context.Context, after digest.Digest) iter.Seq2[digest.Digest, error]
	// ShowsUntagged reports whether the client may learn the digests of those images. If not, they are only counted.
	ShowsUntagged() bool
	// CountIdle returns how many other untagged images there are.
	CountIdle(context.Context) (int, error)
}

// Match is a package or a vulnerability that a search has found in an image.
type Match struct {
	Finding
	Repo     oci.Repo
	Tags     []string
	Digest   digest.Digest
	Platform string // set if the document is attached to one platform of an index
	// Attachment is the manifest of the document. Pushed and By say when it was pushed, and by which user.
	Attachment digest.Digest
	Pushed     time.Time
	By         string
	Created    time.Time // when the document was written
	// DismissedIn is the manifest of the document that dismisses the finding, if any. DismissedBy has pushed it.
	DismissedIn digest.Digest
	DismissedBy string
}

// Coverage counts the images that a search has examined, so that a lack of reports isn't mistaken for a lack of
// vulnerabilities.
type Coverage struct {
	Images     int
	NotScanned int // images without a scan report for every platform
	NoReport   int // images with neither a scan report nor an SBOM
	Unreadable int // images with a document that is invalid or can't be read now
	Cut        int // images with more matches than are listed

	ScanFailed        int // images whose latest scan has failed
	UnreadableReports int // attachments with a document that is invalid or can't be read now
	OmittedReports    int // attachments that were left out because of a limit

	Unknown int // images with any caveat (see Summary.Verdict), and those in NoPackageList and Withheld
	Weak    int // images whose scan is out of date or couldn't assess them

	NoPackageList int // in a search for a package, images that lack a list of packages for any platform

	Withheld int // untagged images that weren't searched, because the client may not learn their digests
	Idle     int // untagged images that aren't live; the other fields don't count them
}

// Search collects one page of results from the current scan reports and SBOMs of images. Call Repository for each
// repository until the page is full, and then read the fields. A Search is not safe for concurrent use.
type Search struct {
	// Complete asks for all matches of each image, rather than as many as a person would read.
	Complete bool

	Matches  []Match
	Coverage Coverage
	// Vulnerabilities holds the IDs of the open findings that match, even of those that Matches has no room for.
	Vulnerabilities map[string]bool
	// Next is where the following page starts, as REPOSITORY:POSITION. It is empty unless the page is full.
	Next string

	reader   *Reader
	query    Query
	scope    Scope
	deadline time.Time
	textSize int // the bytes of text in Matches and Vulnerabilities
}

// NewSearch returns a Search that collects one page of results. It fails only if the query is invalid.
func (r *Reader) NewSearch(query Query, scope Scope) (*Search, error) {
	query, err := query.normalized()
	if err != nil {
		return nil, err
	}

	return &Search{
		Vulnerabilities: make(map[string]bool),

		reader:   r,
		query:    query,
		scope:    scope,
		deadline: time.Now().Add(searchTime),
	}, nil
}

// Repository searches the images of a repository, starting after a position from Next, or at the beginning if after is
// empty. It reports whether the page can take more results. It fails if ctx ends or the state can't be read.
func (s *Search) Repository(ctx context.Context, repo oci.Repo, after string) (bool, error) {
	if after == afterRepository {
		return true, nil
	}

	scope, err := s.scope(repo)
	if err != nil {
		return false, err
	}

	// As a position in Next, an attachment tag could reveal the digest of a deleted image.
	isImageTag := func(tag oci.Tag) bool { return !inspect.IsAttachmentTag(tag) }

	for image, err := range s.reader.state.AllTaggedImages(repo, after, isImageTag) {
		if err != nil {
			return false, err
		}

		if err := s.searchTagged(ctx, scope, repo, image); err != nil {
			return false, err
		}
		if s.endIfFull(repo, string(image.Tag)) {
			return false, nil
		}
	}

	return s.searchUntagged(ctx, scope, repo, after)
}

// endIfFull reports whether the page has enough matches or has run out of time. If so, it sets Next.
func (s *Search) endIfFull(repo oci.Repo, position string) bool {
	hasRoom := len(s.Matches) < maxPageMatches && s.textSize <= maxPageText/4
	if hasRoom && !time.Now().After(s.deadline) {
		return false
	}

	s.Next = string(repo) + ":" + position
	return true
}

// searchUntagged searches the scope's untagged images, and then counts the others. Their positions are ~DIGEST, which
// sorts after all tags.
func (s *Search) searchUntagged(ctx context.Context, scope RepositoryScope, repo oci.Repo, after string) (bool, error) {
	// Counting from a position of the client's choice would reveal the digests bit by bit.
	last, isUnfinished := strings.CutPrefix(after, "~")
	if !isUnfinished || !scope.ShowsUntagged() {
		last = ""
	}

	withheld := 0
	for d, err := range scope.UntaggedImages(ctx, digest.Digest(last)) {
		if err != nil {
			return false, err
		}
		if !scope.ShowsUntagged() {
			withheld++
			continue
		}

		s.searchImage(ctx, Match{Repo: repo, Digest: d})
		if s.endIfFull(repo, "~"+d.String()) {
			return false, nil
		}
	}

	idle, err := scope.CountIdle(ctx)
	s.Coverage.Idle += idle
	s.Coverage.Images += withheld
	s.Coverage.Unknown += withheld
	s.Coverage.Withheld += withheld
	return err == nil && !s.endIfFull(repo, afterRepository), err
}

// searchTagged searches a tagged image. An image without attachments is only counted.
func (s *Search) searchTagged(ctx context.Context, scope RepositoryScope, repo oci.Repo, image fsm.TaggedImage) error {
	if !scope.IncludesTagged(image.Digest) {
		return ctx.Err()
	}
	if !image.MayHaveAttachments {
		s.count(ctx, repo, image.Digest, nil)
		return ctx.Err()
	}

	tags, err := s.reader.state.TagsOf(repo, image.Digest, maxImageTags)
	if err != nil {
		return err
	}

	var names []string
	for _, name := range tags {
		if !inspect.IsAttachmentTag(name) && !s.reader.state.NamesUntagged(repo, name) {
			names = append(names, string(name))
		}
	}
	if len(names) == 0 {
		names = []string{string(image.Tag)}
	}

	s.searchImage(ctx, Match{Repo: repo, Tags: names, Digest: image.Digest})
	return ctx.Err()
}

// searchImage adds the matches in one image. The image argument holds the fields that all of these matches share.
func (s *Search) searchImage(ctx context.Context, image Match) {
	ctx, cancel := context.WithTimeout(inspect.WithBudget(ctx), searchTime)
	defer cancel()

	summaries, done := s.reader.Platforms(ctx, Selection{Repo: image.Repo, Image: image.Digest, Packages: true})
	defer done()

	s.count(ctx, image.Repo, image.Digest, summaries)

	limit := maxImageMatches
	if s.Complete {
		limit = maxCompleteMatches
	}

	// A document of an index gives the same match for each platform. It is listed only for the first.
	type matchKey struct {
		findingKey
		source, dismissedIn *Attached
	}
	firstPlatform := make(map[matchKey]int)

	s.noteVulnerabilities(summaries)

	for i, summary := range summaries {
		for result := range s.query.results(summary) {
			key := matchKey{findingKey{result.ID, result.Package, result.Version}, result.Source, result.DismissedIn}
			if first, ok := firstPlatform[key]; ok && first != i {
				continue
			}
			firstPlatform[key] = i

			if limit == 0 || s.textSize > maxPageText {
				s.Coverage.Cut++
				return
			}
			limit--
			s.textSize += result.textSize()
			s.Matches = append(s.Matches, image.with(result))
		}
	}
}

// noteVulnerabilities adds the open findings that match in the platforms of an image to s.Vulnerabilities.
func (s *Search) noteVulnerabilities(platforms []Summary) {
	for _, platform := range platforms {
		for _, result := range platform.Findings {
			if s.textSize > maxPageText {
				return // The image counts as cut.
			}
			if !s.query.matchesFinding(result.detached()) {
				continue
			}

			for _, id := range result.vulnerabilities() {
				if !s.Vulnerabilities[id] {
					s.Vulnerabilities[id] = true
					s.textSize += len(id)
				}
			}
		}
	}
}

// with returns a copy of m that describes a result. It doesn't refer to the documents, which can be large.
func (m Match) with(result Result) Match {
	m.Finding = result.detached()

	// No search shows these texts.
	m.Title = ""
	m.PURL = ""
	m.Program = ""

	m.Platform = result.Source.Platform
	m.Attachment = result.Source.ShownManifest()
	m.Pushed = result.Source.Pushed
	m.Created = result.Source.Created
	m.By = result.Source.By

	if document := result.DismissedIn; document != nil {
		m.Platform = cmp.Or(m.Platform, document.Platform)
		m.DismissedIn = document.ShownManifest()
		m.DismissedBy = document.By
	}
	return m
}

// textSize returns how many bytes of text a match copies from the result.
func (r Result) textSize() int {
	size := len(r.Package) + len(r.Version) + len(r.Fixed) + len(r.URL) + len(r.Location)
	for _, id := range r.Names() {
		size += len(id)
	}
	if r.Dismissal != nil {
		size += len(r.Dismissal.Author) + len(r.Dismissal.Reason)
	}
	return size
}

// count adds a manifest to the coverage. Scanners skip charts and other artifacts, so their lack of a scan is no gap.
func (s *Search) count(ctx context.Context, repo oci.Repo, d digest.Digest, platforms []Summary) {
	summary := combineDocuments(platforms)
	lacksList := len(platforms) == 0 || slices.ContainsFunc(platforms, lacksPackageList)

	if s.query.mayNamePackage() {
		summary.Unreadable = union(summary.Unreadable, summary.UnreadableSBOMs)
	}

	switch {
	case summary.MayHaveScan() || !s.reader.inspector.Inspect(ctx, repo).IsArtifact(d):
		s.Coverage.add(summary, lacksList && s.query.mayNamePackage())
	case summary.Newest(KindSBOM) != nil:
		s.Coverage.Images++ // The artifact's SBOM is searched, and can have matches.
	}
}

// lacksPackageList reports whether no document lists the packages of a platform. Some reports, such as Grype's JSON,
// name only the packages that have findings.
func lacksPackageList(platform Summary) bool {
	listsPackages := func(document *Attached) bool { return document.contents.packages > 0 && !document.OfOtherImage }
	return !slices.ContainsFunc(platform.Documents, listsPackages)
}

// add counts one image, given the documents of all its platforms.
func (c *Coverage) add(image Summary, lacksList bool) {
	unreadable := len(union(image.Pending, image.Unreadable))

	c.Images++
	c.UnreadableReports += unreadable
	c.OmittedReports += image.OmittedCount()

	if _, caveats := image.Verdict(); len(caveats) > 0 || lacksList {
		c.Unknown++
	}
	if lacksList {
		c.NoPackageList++
	}
	if len(image.Weaknesses) > 0 {
		c.Weak++
	}
	if !image.Scanned {
		c.NotScanned++
	}
	if image.Newest(KindScan) == nil && image.Newest(KindSBOM) == nil {
		c.NoReport++
	}
	if unreadable > 0 {
		c.Unreadable++
	}
	if image.Failure != nil {
		c.ScanFailed++
	}
}
