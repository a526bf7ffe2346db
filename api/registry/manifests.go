package registry

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/api/access"
	"pier/api/apierr"
	"pier/blobsync"
	"pier/fsm"
)

const (
	// maxTags is how many tags one push by digest may set.
	maxTags = 100
	// tagCost is the cost of each tag of a push in the pool base.logging, in bytes. Setting a tag takes about as long as
	// storing that many bytes.
	tagCost = 64 << 10
	// referenceCost is the same for a layer that a manifest references: each can be on another page of the state's file.
	referenceCost = 4 << 10
	// deleteCost is the same for the deletion of a manifest, which may have thousands of tags and layers.
	deleteCost = fsm.MaxManifest
	// manifestWrites is how many bytes are written to the disk for each byte of a manifest: in the Raft log, in the state,
	// and in the copies of pages in both files.
	manifestWrites = 4
	// listMemory is the memory for the parsed references of the largest manifests, in bytes.
	listMemory = fsm.MaxManifest
	// manifestTime bounds the time to receive a manifest, since memory is reserved for it meanwhile.
	manifestTime = time.Minute
	// quorumEvery is how often a push that waits for copies checks that there is still a quorum.
	quorumEvery = 2 * time.Second
)

// manifests answers requests for manifests.
type manifests struct {
	*base
	storing atomic.Int64 // bytes of manifests on their way into the Raft log; the disk must have space for all
}

// find returns the manifest of a route. A tag is resolved by the latest state, or without a quorum by the local one,
// with a Warning header. A digest is looked up in the local state first. Without a quorum an unknown manifest is an
// ErrUnavailable, not a 404.
func (g *manifests) find(
	w http.ResponseWriter, r *http.Request, rt route, s *access.Session,
) (fsm.ManifestInfo, error) {
	if rt.tag == "" {
		return lookUp(r.Context(), s, func() (fsm.ManifestInfo, error) {
			return g.state.StatManifest(rt.repo, rt.digest)
		})
	}
	if err := waitOrWarn(w, r, s); err != nil {
		return fsm.ManifestInfo{}, err
	}
	info, err := g.statTag(rt.repo, rt.tag)
	return info, orStale(w, s, err)
}

// statTag resolves a tag. It tries twice, since the tag may move and its old manifest be deleted in between.
func (g *manifests) statTag(repo fsm.Repo, tag fsm.Tag) (fsm.ManifestInfo, error) {
	for try := 0; ; try++ {
		d, err := g.state.ResolveTag(repo, tag)
		if err != nil {
			return fsm.ManifestInfo{}, err
		}
		info, err := g.state.StatManifest(repo, d)
		if try > 0 || !isUnknown(err) {
			return info, err
		}
	}
}

// get sends a manifest with the bytes that were pushed, or for a HEAD only its headers.
func (g *manifests) get(w http.ResponseWriter, r *http.Request, rt route, s *access.Session) error {
	info, err := g.find(w, r, rt, s)
	if err != nil {
		return err
	}
	g.pulls.note(rt.repo, info) // also for a HEAD: clients that already have the image send no GET
	h := w.Header()
	h.Set("Content-Security-Policy", "sandbox") // its media type may be HTML
	if done, err := describe(w, r, rt, s, info.MediaType, info.Digest); done || err != nil {
		return err
	}
	if rt.tag == "" {
		if err := g.keep(r.Context(), s, rt.repo, info.Digest, false); err != nil {
			return err
		}
	}
	if r.Method == http.MethodHead {
		h.Set("Content-Length", strconv.FormatInt(info.Size, 10))
		w.WriteHeader(http.StatusOK)
		return nil
	}
	memory, err := g.reserveMemory(r.Context(), s, info.Size)
	if err != nil {
		return err
	}
	defer memory.Release()
	body, err := g.state.ManifestBody(rt.repo, info.Digest)
	if g.repaired(r.Context(), s, err) {
		body, err = g.state.ManifestBody(rt.repo, info.Digest)
	}
	if err != nil {
		return err
	}
	h.Set("Content-Length", strconv.Itoa(len(body)))
	w.WriteHeader(http.StatusOK)
	_, err = w.Write(body)
	return err
}

// repaired replaces a damaged manifest of the local state by another node's copy, if err is an
// *fsm.DamagedManifestError. It reports whether the read that returned err may succeed now.
func (g *base) repaired(ctx context.Context, s *access.Session, err error) bool {
	damaged, ok := errors.AsType[*fsm.DamagedManifestError](err)
	return ok && !s.IsRelayed() && g.repair(ctx, damaged) // the relaying node asks the others itself
}

// CheckManifests reads all manifests of the local state, and replaces damaged ones by other nodes' copies. It returns
// how many were damaged, and an error if it couldn't read or replace all.
func (g *Registry) CheckManifests(ctx context.Context) (damaged int64, err error) {
	var failed error
	err = g.state.DamagedManifests(ctx, true, func(m *fsm.DamagedManifestError) error {
		damaged++
		if !g.repair(ctx, m) {
			failed = m
		}
		return nil
	})
	return damaged, cmp.Or(err, failed)
}

// repair replaces a damaged manifest of the local state by another node's copy, and reports whether it found one.
func (g *base) repair(ctx context.Context, damaged *fsm.DamagedManifestError) bool {
	g.node.Logger.Error("a manifest in the state file is damaged; the disk may be failing",
		"repository", damaged.Repo, "digest", damaged.Digest)
	nodes, err := g.state.Nodes()
	if err != nil {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, manifestTime)
	defer cancel()
	path := "/relay" + route{kind: kindManifest, repo: damaged.Repo, digest: damaged.Digest}.path()
	for _, n := range nodes {
		if n.ID == g.node.ID {
			continue
		}
		body, err := g.node.Get(ctx, n.ID, path, fsm.MaxManifest)
		if err == nil {
			err = g.state.RepairManifest(damaged.Repo, damaged.Digest, body)
		}
		if err == nil {
			return true
		}
		g.node.Logger.Warn("can't replace a damaged manifest by another node's copy", "peer", n.ID, "digest", damaged.Digest,
			"err", err)
	}
	return false
}

// put stores a manifest once enough nodes have what it references.
func (g *manifests) put(w http.ResponseWriter, r *http.Request, rt route, s *access.Session) error {
	if err := g.node.CheckMajority(); err != nil && !s.IsRelayed() {
		return err
	}
	size := int64(fsm.MaxManifest)
	if r.ContentLength > size {
		return fsm.ErrManifestTooBig
	}
	if r.ContentLength >= 0 {
		size = r.ContentLength
	}
	// While a push waits for copies, the manifest's parsed references take many times its size.
	needed := func(size int64) int64 { return size + min(32*size, listMemory) }
	memory, err := g.reserveMemory(r.Context(), s, needed(size))
	if err != nil {
		return err
	}
	defer memory.Release()
	s.Request.LimitBody(manifestTime)
	cmd, parsed, err := g.read(r, rt, s)
	if err != nil {
		return err
	}
	memory.Shrink(needed(int64(len(cmd.Body))))
	if cmd.If, err = g.condition(r, rt, s, cmd); err != nil {
		return err
	}
	answer, err := g.countAndStore(r.Context(), s, cmd, parsed)
	if err != nil {
		return err
	}
	h := w.Header()
	h.Set("ETag", etag(answer.Digest))
	if answer.Subject != "" {
		h.Set(headerSubject, answer.Subject.String())
	}
	if rt.tag == "" {
		for _, t := range cmd.Tags {
			h.Add("OCI-Tag", string(t))
		}
	}
	return created(w, route{kind: kindManifest, repo: rt.repo, digest: answer.Digest})
}

// countAndStore stores a manifest once enough nodes have what it references. If one of its blobs was deleted and
// uploaded again meanwhile, the copies that were counted may be gone, so they are counted once more.
func (g *manifests) countAndStore(
	ctx context.Context, s *access.Session, cmd fsm.PutManifest, parsed fsm.Parsed,
) (answer fsm.PutManifestAnswer, err error) {
	for range 2 {
		var blobs []blobsync.Blob
		if blobs, cmd.Counted, err = g.references(ctx, s, cmd.Repo, parsed); err == nil {
			err = g.ensureCopies(ctx, s, blobs)
		}
		if err != nil {
			return answer, err
		}
		answer, err = g.store(ctx, s, cmd, len(parsed.Needs))
		if !errors.Is(err, fsm.ErrBlobReplaced) {
			break
		}
		if err := s.Wait(ctx, access.Latest); err != nil {
			return answer, err
		}
	}
	if err != nil {
		err = fmt.Errorf("store the manifest: %w", err)
	}
	return answer, err
}

// store proposes a manifest if the disk has space for it and for all others that are being stored now.
func (g *manifests) store(
	ctx context.Context, s *access.Session, cmd fsm.PutManifest, references int,
) (fsm.PutManifestAnswer, error) {
	size := int64(len(cmd.Body))
	turn, err := g.waitTurn(ctx, s, size+tagCost*int64(len(cmd.Tags))+referenceCost*int64(references))
	if err != nil {
		return fsm.PutManifestAnswer{}, err
	}
	defer turn.Release()
	defer g.storing.Add(-size)
	if err := g.sync.EnsureSpace(ctx, manifestWrites*g.storing.Add(size)); err != nil {
		return fsm.PutManifestAnswer{}, err
	}
	// The push continues even if the client disconnects now, since all its bytes are here.
	got, err := s.Propose(context.WithoutCancel(ctx), cmd)
	if err != nil {
		return fsm.PutManifestAnswer{}, err
	}
	answer, ok := got.(fsm.PutManifestAnswer)
	if !ok {
		return answer, fmt.Errorf("unexpected answer of the state: %T", got)
	}
	// A manifest that was there before may be damaged in this node's file.
	_, err = g.state.ManifestBody(cmd.Repo, cmd.Digest)
	if _, damaged := errors.AsType[*fsm.DamagedManifestError](err); damaged {
		return answer, g.state.RepairManifest(cmd.Repo, cmd.Digest, cmd.Body)
	}
	return answer, nil
}

// read returns the command for a push, and the parsed manifest.
func (g *manifests) read(r *http.Request, rt route, s *access.Session) (fsm.PutManifest, fsm.Parsed, error) {
	cmd := fsm.PutManifest{Repo: rt.repo, Digest: rt.digest}
	var err error
	if rt.tag != "" {
		cmd.Tags = []fsm.Tag{rt.tag}
	} else if cmd.Tags, err = tagParameters(r.URL.Query()); err != nil {
		return cmd, fsm.Parsed{}, err
	}
	if rt.tag == "" {
		s.Request.Object.Reference = strings.Join(r.URL.Query()["tag"], " ") // for the audit log
	}
	if cmd.Body, err = readBounded(r); err != nil {
		return cmd, fsm.Parsed{}, err
	}
	if rt.tag != "" {
		cmd.Digest = digest.FromBytes(cmd.Body)
	} else if got := cmd.Digest.Algorithm().FromBytes(cmd.Body); got != cmd.Digest {
		return cmd, fsm.Parsed{}, apierr.New(400, apierr.DigestInvalid,
			"the manifest's bytes have the digest %s, not the one in the path", got)
	}
	turn, err := g.parsing.Acquire(r.Context(), s.Request.Source, int64(len(cmd.Body)), nil)
	if err != nil {
		return cmd, fsm.Parsed{}, err
	}
	defer turn.Release()
	mediaType, _, _ := strings.Cut(r.Header.Get("Content-Type"), ";")
	parsed, err := fsm.ParseManifest(strings.TrimSpace(mediaType), cmd.Body)
	cmd.MediaType, parsed.Annotations = parsed.MediaType, nil // annotations may be large, and are not needed here
	return cmd, parsed, err
}

// readBounded reads a body of at most the size of a manifest.
func readBounded(r *http.Request) ([]byte, error) {
	if r.ContentLength >= 0 {
		body := make([]byte, r.ContentLength)
		if _, err := io.ReadFull(r.Body, body); err != nil && r.ContentLength > 0 {
			return nil, &apierr.BodyError{Err: err}
		}
		return body, nil
	}
	body, err := io.ReadAll(io.LimitReader(r.Body, fsm.MaxManifest+1))
	if err == nil && len(body) > fsm.MaxManifest {
		err = fsm.ErrManifestTooBig
	}
	return body, err
}

func tagParameters(query url.Values) ([]fsm.Tag, error) {
	var out []fsm.Tag
	for _, s := range query["tag"] {
		t, err := fsm.ParseTag(s)
		if err != nil {
			return nil, err
		}
		out = append(out, t)
	}
	if len(out) > maxTags {
		return nil, apierr.New(414, apierr.TagInvalid, "at most %d tags can be set at once", maxTags)
	}
	return out, nil
}

// condition checks If-Match and If-None-Match of a push by the latest state. The state checks the result again when it
// applies the push.
func (g *manifests) condition(
	r *http.Request, rt route, s *access.Session, cmd fsm.PutManifest,
) (fsm.Condition, error) {
	match, none := r.Header.Get("If-Match"), r.Header.Get("If-None-Match")
	if match == "" && none == "" {
		return fsm.Condition{}, nil
	}
	if err := s.Wait(r.Context(), access.Latest); err != nil {
		return fsm.Condition{}, err
	}
	var now digest.Digest
	var err error
	if rt.tag != "" {
		now, err = g.state.ResolveTag(rt.repo, rt.tag)
	} else if _, err = g.state.StatManifest(rt.repo, cmd.Digest); err == nil {
		now = cmd.Digest
	}
	if err != nil && !isUnknown(err) {
		return fsm.Condition{}, err
	}
	if match != "" && (now == "" || !matches(match, now)) || none != "" && now != "" && matches(none, now) {
		return fsm.Condition{}, fsm.ErrConditionFailed
	}
	if rt.tag == "" {
		return fsm.Condition{}, nil // content under a digest doesn't change
	}
	return fsm.Condition{Absent: now == "", Digest: now}, nil
}

// references returns the blobs that a manifest references, as the state knew them at the log index at. It refuses early
// what the state would refuse.
func (g *manifests) references(
	ctx context.Context, s *access.Session, repo fsm.Repo, p fsm.Parsed,
) (blobs []blobsync.Blob, at uint64, err error) {
	at = g.state.AppliedIndex()
	found, err := g.state.BlobsOf(repo, p)
	// What is missing may have been pushed through another node.
	if _, missing := errors.AsType[*fsm.MissingError](err); missing || len(p.Optional) > 0 {
		if err = s.Wait(ctx, access.Latest); err == nil {
			at = g.state.AppliedIndex()
			found, err = g.state.BlobsOf(repo, p)
		}
	}
	if err != nil {
		return nil, 0, err
	}
	for _, d := range slices.Concat(p.Blobs, p.Others) {
		if b, isBlob := found[d.Digest]; isBlob && d.Size != b.Size {
			return nil, 0, apierr.New(400, apierr.SizeInvalid,
				"the manifest gives %s a size of %d bytes, but it has %d", d.Digest, d.Size, b.Size)
		}
	}
	return syncBlobs(slices.Collect(maps.Values(found))), at, nil
}

// ensureCopies waits until enough nodes have the blobs. It stops when there is no quorum, without which the push
// would fail. Copies of large layers take minutes, so a limits.Pool can end a long wait when other requests need room.
func (g *manifests) ensureCopies(ctx context.Context, s *access.Session, blobs []blobsync.Blob) error {
	if len(blobs) == 0 {
		return nil
	}
	copying, cancel := context.WithCancel(ctx)
	defer cancel()
	done := make(chan error, 1)
	go func() { done <- g.sync.Ensure(copying, blobs) }()
	long := time.After(g.limits.QueueWait / 2) // other requests give up after QueueWait
	tick := time.NewTicker(quorumEvery)
	defer tick.Stop()
	for {
		select {
		case err := <-done:
			return err
		case <-long:
			defer s.Request.Yield(cancel)()
		case <-tick.C:
			if err := s.Wait(ctx, access.Latest); err != nil {
				cancel()
				<-done
				return err
			}
		}
	}
}

// delete moves a tag, or a manifest with all its tags, to the trash.
func (g *manifests) delete(w http.ResponseWriter, r *http.Request, rt route, s *access.Session) error {
	var cmd fsm.Command = fsm.DeleteManifest{Repo: rt.repo, Digest: rt.digest}
	cost := int64(deleteCost)
	if rt.tag != "" {
		cmd, cost = fsm.DeleteTags{Repo: rt.repo, Tags: []fsm.TagAt{{Tag: rt.tag}}}, 0
	}
	// Without a quorum, refuse at once. Otherwise each deletion would wait until the one before it has timed out.
	if err := s.Wait(r.Context(), access.Latest); err != nil {
		return err
	}
	if _, err := g.propose(r.Context(), s, cost, cmd); err != nil {
		return err
	}
	return accepted(w)
}
