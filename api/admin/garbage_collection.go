package admin

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"time"

	"pier/api/access/httpguard"
	"pier/api/client"
	"pier/blobsync"
	"pier/fsm"
	"pier/images"
	"pier/internal/model"
	"pier/internal/oci"
	"pier/internal/peerrpc"
)

// stepDuration is how long one request of a stepwise garbage collection or retention run works.
const stepDuration = 5 * time.Second

// newStep returns the part of a long job that a request asks for.
func newStep(stepwise bool, resume string) images.Step {
	step := images.Step{Resume: resume}
	if stepwise {
		step.Until = time.Now().Add(stepDuration)
	}

	return step
}

// garbageCollection serves the calls that run garbage collection, report its statistics, and explain what it keeps.
type garbageCollection struct {
	node    httpguard.Node
	state   *fsm.State
	catalog *images.Catalog
	changes *images.Repositories
	blobs   *blobsync.Sync
	buckets Buckets
}

func (c garbageCollection) routes() []route {
	return []route{
		callRoute(client.GetCollection, latest(c.getCollection)),
		callRoute(client.Collect, c.collect),
		callRoute(client.Purge, latest(c.purge)),
		callRoute(client.Why, latest(c.why)),
		peerRoute("/collect", func(r *http.Request) (client.None, error) {
			// Without this parameter, a node walks all its files.
			since, _ := strconv.ParseUint(r.URL.Query().Get("since"), 10, 64)
			return client.None{}, c.removeFilesOn(r.Context(), c.node.ID, since)
		}),
	}
}

func (c garbageCollection) getCollection(
	ctx context.Context, s *httpguard.Session, in client.CollectionRequest,
) (client.Collection, error) {
	past, err := c.state.GCStats()
	if err != nil {
		return client.Collection{}, err
	}

	upcoming, err := c.catalog.Reclaimable(ctx, s, oci.Repo(in.Repository))
	if err != nil {
		return client.Collection{}, err
	}

	unused, err := c.catalog.Unused(ctx, s, oci.Repo(in.Repository), !s.MayPullAll())
	if err != nil {
		return client.Collection{}, err
	}

	return client.Collection{
		Since:        fsm.FromMillis(past.Time),
		Removed:      past.Removed,
		Freed:        past.Freed,
		TotalRemoved: past.TotalRemoved,
		TotalFreed:   past.TotalFreed,
		Untagged:     unused.Untagged,
		Next: convertAll(upcoming, func(day images.ReclaimableDay) client.Reclaimable {
			return client.Reclaimable{When: day.When, Bytes: day.Bytes, Untagged: day.Untagged, Repository: string(day.Largest)}
		}),
	}, nil
}

func (c garbageCollection) collect(
	ctx context.Context, s *httpguard.Session, in client.CollectRequest,
) (client.Collected, error) {
	scope := images.CollectUnreferenced
	switch {
	case in.Trash && in.Untagged:
		return client.Collected{}, invalidf("untagged: can't be combined with trash; omit trash to remove both")
	case in.Trash:
		scope = images.CollectTrash
	case in.Untagged:
		scope = images.CollectUntagged
	}

	step := newStep(in.Stepwise, in.Resume)
	since := c.state.AppliedIndex()
	collected, err := c.changes.Collect(ctx, s.Who(), oci.Repo(in.Repository), scope, step)
	if err != nil {
		return client.Collected{}, err
	}

	warnOfKeptImages(s, collected)

	retiredAfter := since
	if in.Repository == "" && !in.Trash {
		retiredAfter = blobsync.AllRemovals
	}
	if err := c.buckets.hurry(ctx, s, retiredAfter, collected.Resume == ""); err != nil {
		return client.Collected{}, err
	}

	// The last step also removes the files that an interrupted run has left behind.
	if collected.Resume == "" {
		since = blobsync.AllRemovals
		if in.Repository == "" && !in.Trash {
			since = blobsync.AllFiles
		}
	}

	response, err := c.finish(ctx, s, collected, since)
	if err != nil || collected.Resume != "" || scope != images.CollectUnreferenced {
		return response, err
	}

	// The collection may have removed the repository itself.
	unused, err := c.catalog.Unused(ctx, s, oci.Repo(in.Repository), !s.MayPullAll())
	response.Untagged = unused.Untagged
	return response, images.IgnoreUnknown(err)
}

func warnOfKeptImages(s *httpguard.Session, collected images.Collected) {
	for _, kept := range collected.Kept {
		s.Warn(fmt.Sprintf("kept %s, because %s", kept.Image, kept.Why))
	}
	if more := collected.KeptCount - len(collected.Kept); more > 0 {
		s.Warn(fmt.Sprintf("kept %d more; `pier image ls --untagged REPOSITORY` lists them", more))
	}

	for _, repo := range collected.Skipped[:min(len(collected.Skipped), len(collected.Kept))] {
		s.Warn(fmt.Sprintf("left all of %s as it is for the sake of such images; "+
			"remove the other images with `pier image rm --purge`", repo))
	}
}

func (c garbageCollection) purge(
	ctx context.Context, s *httpguard.Session, in client.PurgeRequest,
) (client.Collected, error) {
	d, err := oci.ParseDigest(in.Digest)
	if err != nil {
		return client.Collected{}, err
	}

	repo := oci.Repo(in.Repository)
	since := c.state.AppliedIndex()

	// Afterwards, the state no longer says which tags the image had.
	earlier, err := c.catalog.EarlierImages(repo, d)
	if err != nil {
		return client.Collected{}, err
	}

	collected, err := c.changes.Purge(ctx, s.Who(), repo, d)
	if err != nil {
		return client.Collected{}, err
	}

	if err := c.buckets.hurry(ctx, s, since, true); err != nil {
		return client.Collected{}, err
	}

	response, err := c.finish(ctx, s, collected, since)
	response.Earlier = clientEarlier(repo, c.catalog.Remaining(repo, earlier))
	return response, err
}

func clientEarlier(repo oci.Repo, earlier images.Earlier) client.EarlierImages {
	result := client.EarlierImages{Incomplete: earlier.Incomplete}
	for _, d := range earlier.Digests {
		result.Images = append(result.Images, images.Reference{Repo: repo, Digest: d}.String())
	}
	return result
}

// finish asks all nodes to remove the files of the collected blobs, and builds the response. Each node passes since to
// blobsync.Sync.CollectSince.
func (c garbageCollection) finish(
	ctx context.Context, s *httpguard.Session, result images.Collected, since uint64,
) (client.Collected, error) {
	nodes, err := c.state.Nodes()
	if err != nil {
		return client.Collected{}, err
	}

	response := client.Collected{
		Resume:  result.Resume,
		Removed: result.Removed,
		Shared:  toStrings(result.SharedInRepo),
		Blocked: result.Blocked,
		Kept:    convertAll(result.Kept, func(kept images.KeptImage) string { return kept.Image.String() }),
		Waiting: c.removeFiles(ctx, nodes, since),
	}

	// These values reveal whether other repositories have the same blobs, so they require access to all repositories.
	if s.MayPullAll() {
		response.Freed = result.Freed
		response.Shared = toStrings(result.Shared)
	}
	return response, nil
}

// removeFiles asks the nodes to remove the files of deleted blobs, and returns the sorted names of the nodes that
// failed.
func (c garbageCollection) removeFiles(ctx context.Context, nodes []model.Node, since uint64) []string {
	errs := make([]error, len(nodes))
	peerrpc.Each(nodes, func(i int, node model.Node) {
		errs[i] = c.removeFilesOn(ctx, node.ID, since)
	})

	var failed []string
	for i, node := range nodes {
		if errs[i] != nil {
			c.node.Logger.Warn("a node can't remove the files of deleted images now", "peer", node.ID, "err", errs[i])
			failed = append(failed, node.Name)
		}
	}

	slices.Sort(failed)
	return failed
}

func (c garbageCollection) removeFilesOn(ctx context.Context, id model.NodeID, since uint64) error {
	if id != c.node.ID {
		return c.node.RPC().Call(ctx, id, "/collect?since="+strconv.FormatUint(since, 10), nil, nil)
	}

	_, err := c.blobs.CollectSince(ctx, since)
	return err
}

func (c garbageCollection) why(
	ctx context.Context, s *httpguard.Session, in client.WhyRequest,
) ([]client.Reason, error) {
	if in.Tag != "" && in.Digest != "" {
		return nil, invalidf("give either a tag or a digest")
	}

	if in.Tag != "" {
		reason, err := c.catalog.WhyTag(s, oci.Repo(in.Repository), oci.Tag(in.Tag))
		return []client.Reason{clientReason(reason)}, err
	}

	short, err := parseShortDigest(in.Digest)
	if err != nil {
		return nil, err
	}

	reasons, err := c.catalog.Why(ctx, s, in.Repository, short, pageSize)
	return convertAll(reasons, clientReason), err
}

func clientReason(reason images.Reason) client.Reason {
	return client.Reason{
		Repository: string(reason.Repo),
		Path:       toStrings(reason.Path),
		Tags:       toStrings(reason.Tags),
		Until:      reason.Until,
		Pinned:     reason.Pinned,
		KeptByRule: reason.KeptByRule,
		Cached:     reason.Cached,
		VouchesFor: reason.BorrowedBy.String(),
		Unknown:    reason.Unknown,
		InUse:      clientUses(reason.InUse),
	}
}
