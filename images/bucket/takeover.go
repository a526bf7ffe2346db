package bucket

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/fsm"
	"pier/images"
	"pier/internal/model"
	"pier/internal/s3"
	"pier/internal/shell"
)

// examineTime is how long a takeover spends on looking up the images of missing objects.
const examineTime = 20 * time.Second

var errNoBucket = refuse("this registry has no bucket; add one with `pier storage bucket set`")

func refuse(format string, args ...any) error {
	return &images.RequestError{Reason: images.Conflict, Message: fmt.Sprintf(format, args...)}
}

func unusable(folder *s3.Folder, err error) error {
	return refuse("can't use %s at %s: %v", folder, folder.EndpointURL(), err)
}

// Current returns the bucket's record, or an *images.RequestError if there is no bucket.
func (b *Bucket) Current() (fsm.Bucket, error) {
	record, err := b.cfg.State.Bucket()
	if err == nil && record.Mode == model.NoBucket {
		return record, errNoBucket
	}
	return record, err
}

// Prefix is a prefix that this cluster may use, because it is empty or the cluster's own. The caller must close it.
//
// Its methods return an *images.RequestError if the bucket fails, and the errors of the state and the log.
type Prefix struct {
	*s3.Folder
	// Record is the bucket's record with the prefix's settings. The cluster uses the prefix once that record is proposed.
	Record fsm.Bucket

	b     *Bucket
	owner ownership
	// IsEmpty is true if the prefix has neither the cluster's marker nor any objects.
	IsEmpty bool
}

// InspectPrefix examines the prefix that some settings describe, and changes nothing. It fills in the endpoint and the
// region, so that all nodes use the same ones. It returns an *images.RequestError if the cluster can't use the prefix.
func (b *Bucket) InspectPrefix(ctx context.Context, settings fsm.BucketSettings) (*Prefix, error) {
	record, err := b.cfg.State.Bucket()
	if err != nil {
		return nil, err
	}
	record.Settings = settings

	public := settings
	public.Endpoint = cmp.Or(settings.Redirect, settings.Endpoint)
	_, publicErr := b.connect(public)

	folder, err := b.connect(settings)
	if err := cmp.Or(err, publicErr); err != nil {
		return nil, &images.RequestError{Reason: images.Invalid, Message: err.Error()}
	}

	p := &Prefix{Folder: folder, Record: record, b: b}
	if err := p.examine(ctx); err != nil {
		p.Close()
		return nil, unusable(folder, err)
	}
	return p, nil
}

// examine completes the settings, and returns an error unless this cluster may use the prefix.
func (p *Prefix) examine(ctx context.Context) (err error) {
	ctx, cancel := context.WithTimeout(ctx, 2*requestTimeout)
	defer cancel()

	settings := &p.Record.Settings
	settings.URL = p.String()
	settings.Endpoint = p.EndpointURL().String()
	settings.Region, err = p.GetBucketLocation(ctx, p.Bucket)
	if err != nil {
		return p.Explain(err)
	}

	p.owner, err = p.b.ownershipOf(ctx, p.Folder, p.Record.ID)
	if err != nil {
		return err
	}

	switch isOwn := p.owner.isOwn; {
	case !isOwn && p.Record.Mode != model.NoBucket && p.b.session().unreachable() == nil:
		// While the bucket works, an empty prefix is more likely a typo than a wish to give up the cold layers.
		return fmt.Errorf("it lacks this registry's %s and its objects, so it isn't a copy of the bucket", markerName)
	case !isOwn:
		p.IsEmpty = true
		err = p.checkEmpty(ctx)
	case p.Record.Mode == model.NoBucket:
		err = p.checkAbandoned(ctx)
	}
	if err != nil {
		return err
	}

	return p.b.cfg.Snapshots.Check(ctx, p.Sub(SnapshotsFolder), settings.EncryptTo)
}

// checkEmpty ignores what an interrupted `pier storage bucket set` has left, and the objects by which consoles show
// folders.
func (p *Prefix) checkEmpty(ctx context.Context) error {
	known, err := p.b.cfg.State.Notices()
	if err != nil {
		return err
	}

	// If everything else has expired, the prefix in use may still have its newest snapshots.
	current := p.b.session().record
	isInUse := current.Mode != model.NoBucket && current.Settings.URL == p.Record.Settings.URL &&
		current.Settings.Endpoint == p.Record.Settings.Endpoint

	for entry, err := range p.List(ctx, "", true) {
		folder, name := path.Split(entry.Name)
		_, isOwnNotice := known[name]
		isTest := folder == testsFolder+"/" && noticePattern.MatchString(name)

		switch {
		case err != nil:
			return err
		case name == "" || entry.Name == markerName || isOwnNotice || isTest:
		case p.owner.isMarked:
			return p.inUse()
		case isInUse && strings.HasPrefix(folder, SnapshotsFolder+"/"):
		default:
			return fmt.Errorf("it already holds %q; choose an empty prefix", entry.Name)
		}
	}
	return nil
}

// checkAbandoned refuses a prefix that this cluster has left, and that another one has taken over since.
func (p *Prefix) checkAbandoned(ctx context.Context) error {
	unknown, err := p.unknownNotices(ctx)
	if len(unknown) > 0 {
		return p.inUse()
	}
	return err
}

func (p *Prefix) inUse() error {
	return fmt.Errorf("it belongs to another registry; choose an empty prefix, or restore that registry with "+
		"`AWS_ENDPOINT_URL=%s pier backup restore %s --identity KEY --data-dir DIR`",
		shell.Quote(p.EndpointURL().String()), shell.Quote(p.Sub(SnapshotsFolder).String()))
}

func (p *Prefix) unknownNotices(ctx context.Context) ([]string, error) {
	names, err := listNotices(ctx, p.Folder)
	if err != nil {
		return nil, err
	}
	return p.b.unknownAmong(ctx, names)
}

// Claim writes a notice, and the marker if the prefix lacks it. If two clusters claim it at once, each finds the
// other's notice, and pauses.
func (p *Prefix) Claim(ctx context.Context) error {
	// A cluster that moves on keeps its ID, so that it can return if the lost bucket turns up.
	if p.IsEmpty && p.Record.Mode == model.NoBucket {
		p.Record.ID = rand.Text()
	}
	if p.IsEmpty || !p.owner.isMarked {
		if err := p.Put(ctx, markerName, []byte(p.Record.ID)); err != nil {
			return unusable(p.Folder, err)
		}
	}

	p.Record.Mode = model.BucketActive
	if err := p.b.announce(ctx, p.Folder, nil); err != nil {
		return unusable(p.Folder, err)
	}
	return nil
}

// AnnouncedExpiry is like Expiry, but first reads the marker, because some stores announce an expiry only for reads.
func (p *Prefix) AnnouncedExpiry(ctx context.Context) string {
	_, _ = readSmall(ctx, p.Folder, markerName, 0, 0)
	return p.Expiry()
}

// Takeover describes what a cluster finds when it takes a bucket over.
type Takeover struct {
	// Notices counts the notices of other clusters, and Missing the objects that are gone or about to be deleted.
	Notices, Missing int
	// Incomplete names the images that need such an object, unless a node has its blob.
	Incomplete []string
	// Unexamined counts the missing objects that Incomplete doesn't cover.
	Unexamined int
}

// TakeOver prepares the prefix for a cluster whose bucket isn't active (rule 7). A dry run only reads.
func (p *Prefix) TakeOver(ctx context.Context, dryRun bool) (Takeover, error) {
	if err := p.b.cfg.State.WaitChecked(ctx); err != nil {
		return Takeover{}, err
	}

	if !dryRun {
		if err := p.Claim(ctx); err != nil {
			return Takeover{}, err
		}
	}

	unknown, missing, err := p.survey(ctx)
	if err != nil {
		return Takeover{}, unusable(p.Folder, err)
	}

	found := Takeover{Notices: len(unknown), Missing: len(missing)}
	found.Incomplete, found.Unexamined, err = p.b.imagesNeeding(ctx, missing)
	if err != nil || dryRun {
		return found, err
	}

	for keys := range slices.Chunk(missing, fsm.ObjectBatch) {
		if err := p.b.propose(ctx, fsm.SuspectObjects{Keys: keys}); err != nil {
			return found, err
		}
	}

	p.Record.Reason = ""
	return found, p.b.propose(ctx, fsm.RecordNotices{Add: unknown})
}

// survey returns the unknown notices, and the recorded objects that are missing or are named in those notices.
func (p *Prefix) survey(ctx context.Context) (unknown []string, missing []model.ObjectKey, err error) {
	unknown, err = p.unknownNotices(ctx)
	if err != nil {
		return nil, nil, err
	}

	doomed := map[string]bool{}
	for _, name := range unknown {
		keys, err := readSmall(ctx, p.Folder, path.Join(noticesFolder, name), 0, 0)
		if err != nil {
			return nil, nil, err
		}

		for key := range strings.FieldsSeq(keys) {
			doomed[key] = true
		}
	}

	found, err := p.b.compare(ctx, p.Folder, doomed)
	for _, object := range found.missing {
		missing = append(missing, object.Key)
	}
	return unknown, missing, err
}

// imagesWith returns the sorted names of the images that contain one of the layers or manifests.
func (b *Bucket) imagesWith(digests ...digest.Digest) (names []string, _ error) {
	for _, d := range digests {
		reasons, err := b.cfg.State.Why(d)
		if err != nil {
			return nil, err
		}

		for _, reason := range reasons {
			if len(reason.Tags) > 0 {
				names = append(names, fmt.Sprintf("%s:%s", reason.Repo, reason.Tags[0]))
			} else if len(reason.Path) > 0 {
				names = append(names, fmt.Sprintf("%s@%s", reason.Repo, reason.Path[len(reason.Path)-1]))
			}
		}
	}

	slices.Sort(names)
	return slices.Compact(names), nil
}

// imagesNeeding returns the sorted names of the images that need one of the objects, because no disk has its blob.
// It also returns the number of objects for which it had no time.
func (b *Bucket) imagesNeeding(ctx context.Context, keys []model.ObjectKey) (names []string, left int, _ error) {
	for began := time.Now(); len(keys) > 0 && time.Since(began) < examineTime; keys = keys[1:] {
		blob, err := b.cfg.State.BlobByDigest(keys[0].Digest())
		if err != nil || b.Blobs.IsOnDisks(ctx, blob) {
			continue
		}

		found, err := b.imagesWith(blob.Digest)
		if err != nil {
			return nil, 0, err
		}

		names = append(names, found...)
	}

	slices.Sort(names)
	return slices.Compact(names), len(keys), nil
}

// Test writes, lists, reads and deletes an object from this node, and checks that the server verifies uploads. Its
// error says which step has failed. A cache node needs no access, and always passes.
func (b *Bucket) Test(ctx context.Context, settings fsm.BucketSettings) (err error) {
	if b.IsCacheNode() {
		return nil
	}

	ctx, cancel := context.WithTimeout(ctx, 2*requestTimeout)
	defer cancel()

	folder, err := b.connect(settings)
	if err != nil {
		return err
	}
	defer folder.Close()

	name := path.Join(testsFolder, randomName())
	if err := folder.Put(ctx, name, []byte("test")); err != nil {
		return fmt.Errorf("write an object: %w", err)
	}
	defer func() {
		if deleteErr := folder.Delete(ctx, name); deleteErr != nil && err == nil {
			err = fmt.Errorf("delete an object: %w", deleteErr)
		}
	}()

	isListed := false
	for entry, err := range folder.List(ctx, testsFolder, false) {
		if err != nil {
			return fmt.Errorf("list objects: %w", err)
		}
		isListed = isListed || entry.Name == name
	}
	if !isListed {
		return errors.New("a new object is missing from the listing, and Pier needs consistent listings")
	}

	if content, err := readSmall(ctx, folder, name, 1, 3); content != "es" {
		return fmt.Errorf("read an object: %w", cmp.Or(err, errDamaged))
	}

	// R2 and Google allow only one write per second to a key.
	second := path.Join(testsFolder, randomName())
	if err := folder.CheckIntegrity(ctx, second); err != nil {
		_ = folder.Delete(ctx, second)
		return err
	}
	return nil
}
