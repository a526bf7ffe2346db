package store

// reclaim frees space for a write on a full disk. It deletes, in this order and only as far as necessary, the files in
// removed/, cached blobs, broken uploads, copies of other nodes' uploads, and uploads that have been idle for
// idleTTLWhenFull.
//
// lacks(n) reports whether the disk lacks the space for the write plus n more bytes.
func (s *Store) reclaim(lacks func(n int64) bool) {
	// Files that can't be deleted are reported by Removed.Purge.
	_ = s.Removed.trim(func(string) bool { return lacks(reclaimBatch) })

	// Don't empty the cache for a write that wouldn't fit anyway, unless the disk is already using its reserved space.
	fitsWithoutCache := !lacks(-s.Cache.bytes.Load())
	if fitsWithoutCache || s.Space.Check(0) != nil {
		s.Cache.evict(lacks)
	}

	s.Uploads.removeBroken(lacks)
	s.Tailed.reclaim(lacks)

	if lacks(0) {
		s.Uploads.expire(idleTTLWhenFull)
	}
}

// HasRoomFor reports whether a blob of size bytes would fit on the disk by itself, and leave the space that the next
// upload needs to start. It counts unfinished uploads and all that reclaim could delete as free space, but deletes
// nothing. If the free space can't be measured, HasRoomFor returns true, and leaves the problem to the write.
func (s *Store) HasRoomFor(size int64) bool {
	usage, err := s.Space.Usage()
	if err != nil {
		return true
	}

	room := usage.Free - usage.Reserve + s.Uploads.TotalBytes() - UploadSpace
	return size <= room || size <= room+s.Removed.bytes()
}
