package bucket

import (
	"context"
	"errors"
	"io/fs"

	"pier/internal/model"
	"pier/internal/s3"
)

// ownership says whose prefix a folder is.
type ownership struct {
	isOwn    bool // whether it is this registry's prefix, or a copy of it
	isMarked bool // whether it has the marker of any registry
}

// ownershipOf compares a prefix's marker with the ID of this registry's bucket. A lifecycle rule deletes the marker
// first, so without one, any notice or object that the state knows is proof too, because their names are random
// (rule 10).
func (b *Bucket) ownershipOf(ctx context.Context, folder *s3.Folder, id string) (ownership, error) {
	marker, err := readSmall(ctx, folder, markerName, 0, 0)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return ownership{}, err
	}
	if marker != "" {
		return ownership{isOwn: marker == id, isMarked: true}, nil
	}
	if id == "" {
		return ownership{}, nil
	}

	isOwn, err := b.hasKnownNotice(ctx, folder)
	if err == nil && !isOwn {
		isOwn, err = b.hasKnownObject(ctx, folder)
	}
	return ownership{isOwn: isOwn}, err
}

func (b *Bucket) hasKnownNotice(ctx context.Context, folder *s3.Folder) (bool, error) {
	names, err := listNotices(ctx, folder)
	if err != nil {
		return false, err
	}

	unknown, err := b.unknownAmong(ctx, names)
	return err == nil && len(unknown) < len(names), err
}

func (b *Bucket) hasKnownObject(ctx context.Context, folder *s3.Folder) (bool, error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()

	for entry, err := range folder.List(ctx, blobsFolder, true) {
		if err != nil {
			return false, err
		}

		key := model.ObjectKey(entry.Name)
		isOrphan, err := b.cfg.State.IsOrphan(key)
		if err != nil {
			return false, err
		}
		if key.Digest() != "" && !isOrphan {
			return true, nil
		}
	}
	return false, nil
}

// restoreMarker writes the marker again if it has expired, and warns of the loss. The other proofs of ownership need
// a listing, and they may expire too.
func (s *session) restoreMarker(ctx context.Context) error {
	if s.record.Mode != model.BucketActive || !s.isHealthy() {
		return nil
	}

	owner, err := s.ownershipOf(ctx, s.folder, s.record.ID)
	if err != nil || owner.isMarked || !owner.isOwn {
		return err
	}

	s.cfg.Logger.Warn("the bucket has lost its oldest object", "key", markerName,
		"remedy", "remove any lifecycle rule or cleanup job that covers the prefix")
	return s.folder.Put(ctx, markerName, []byte(s.record.ID))
}
