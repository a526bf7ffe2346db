package registry

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"

	"pier/api/access/httpguard"
	"pier/api/apierr"
	"pier/api/request"
	"pier/blobsync"
	"pier/fsm"
	"pier/images"
	"pier/images/bucket"
	"pier/images/mirror"
	"pier/images/propose"
	"pier/internal/limits"
	"pier/internal/model"
	"pier/internal/oci"
)

const (
	// maxMemory is how many bytes all manifests and listings in flight may use together. They also never get more than an
	// eighth of the process's memory.
	maxMemory = 128 << 20
	// maxWaiting is how many requests may wait for memory at the same time.
	maxWaiting = 4096
)

const (
	typeBytes     = "application/octet-stream"
	headerDigest  = "Docker-Content-Digest"
	headerSubject = "OCI-Subject"
)

// base holds the dependencies that all handlers share.
type base struct {
	node   httpguard.Node
	state  *fsm.State // is read directly only for listings and for the cluster's members
	images *images.Images
	mirror *mirror.Mirror
	bucket *bucket.Bucket
	access *httpguard.Control
	memory limits.Pool // limits the bytes that manifests and listings hold in memory
}

// Registry serves the /v2 API to clients and to other nodes. It is safe for concurrent use.
type Registry struct {
	*base
	table map[kind]map[string]endpoint
}

// New returns the Registry of a node. It derives the memory limit for manifests and listings from resources.
func New(
	node httpguard.Node, state *fsm.State, imgs *images.Images, m *mirror.Mirror, objects *bucket.Bucket,
	control *httpguard.Control, resources limits.Resources,
) *Registry {
	shared := &base{
		node:   node,
		state:  state,
		images: imgs,
		mirror: m,
		bucket: objects,
		access: control,
		memory: limits.Pool{
			Size:     resources.Part(8, maxMemory),
			Patience: request.Patience,
			Queue:    maxWaiting,
			Wait:     limits.QueueWait,
		},
	}

	return &Registry{base: shared, table: shared.endpoints()}
}

// Serve routes, authorizes and serves a client's request. w must be a *request.Info.
//
// Serve doesn't write error responses. It returns the error, and the caller must send it, as request.Handle does. The
// error is ErrNoEndpoint for an unknown path and ErrMethod for an unsupported method; apierr.From converts any error to
// a response.
func (h *Registry) Serve(w http.ResponseWriter, r *http.Request) error {
	err := h.serveClient(w, r)

	// A Kubernetes Service chooses a node for each connection, so only a new one lets the client's retry reach a node
	// with a majority. Any error counts, because a push begins with HEAD requests that look like those of a pull.
	if err != nil && h.images.Manifests.CheckMajority(propose.Caller{}) != nil {
		w.Header().Set("Connection", "close")
	}

	return retryableByPodman(r, err)
}

// Refuse returns the error for a request that this node can't serve for the given reason, because it has no lease. A
// push gets the same error as before the lease ended, in the form in which its client shows and repeats it.
func (h *Registry) Refuse(w http.ResponseWriter, r *http.Request, reason error) error {
	rt, err := parseRoute(r.URL.EscapedPath())
	if err == nil {
		request.Of(w).Route = string(rt.kind)
	}

	if isWrite(r) || rt.kind == kindUpload {
		reason = cmp.Or(h.images.Manifests.CheckMajority(propose.Caller{}), reason)
	}
	return retryableByPodman(r, reason)
}

func isWrite(r *http.Request) bool {
	return r.Method == http.MethodPost || r.Method == http.MethodPatch || r.Method == http.MethodPut
}

// retryableByPodman replaces status 503 with 408 for the pushes of Podman, Buildah and skopeo. Old versions of their
// library, as in Podman 4.3, give up after any 5xx status, but repeat the push after 408. Other clients keep getting
// 503, because BuildKit pauses only after a 5xx status. Current versions retry 503, so this can go when Debian 12 does.
func retryableByPodman(r *http.Request, err error) error {
	if err == nil || !isPodmanPush(r) {
		return err
	}

	response := *apierr.From(err)
	if response.Status != http.StatusServiceUnavailable {
		return err
	}

	response.Status = http.StatusRequestTimeout
	return fmt.Errorf("%w: %w", &response, err)
}

// isPodmanPush reports whether a request is part of a push by Podman, Buildah or skopeo. Podman names their common
// library in the User-Agent header.
func isPodmanPush(r *http.Request) bool {
	return isWrite(r) && slices.Contains([]string{"containers", "buildah", "skopeo"}, productOf(r))
}

func (h *Registry) serveClient(w http.ResponseWriter, r *http.Request) error {
	info := request.Of(w)
	info.Route = "invalid"

	// Old clients recognize a registry by this header.
	w.Header().Set("Docker-Distribution-Api-Version", "registry/2.0")

	rt, err := parseRoute(r.URL.EscapedPath())
	if errors.Is(err, oci.ErrTagInvalid) && r.Method != http.MethodPut {
		// An invalid tag can't exist, so anything but a push gets "not found".
		return fsm.ErrManifestUnknown
	}
	if err != nil {
		return err
	}
	info.Route = string(rt.kind)

	// A damaged state could resolve a tag to the wrong image, whereas a client verifies what it pulls by digest.
	if err := h.state.Damage(); err != nil && !rt.isPullByDigest(r.Method) && !info.Operator() {
		return err
	}

	rt, err = h.resolveName(w, r, rt)
	if err != nil {
		return err
	}

	info.Object = request.Object{
		Action:     info.Route,
		Repository: string(rt.repo),
		Reference:  string(rt.tag),
		Digest:     string(rt.digest),
	}

	target, err := h.findEndpoint(w, r, rt)
	if err != nil {
		return err
	}
	if err := checkPort(w, r, rt, target); err != nil {
		return err
	}

	permission := httpguard.Permission{Need: target.needs, Repo: rt.repo, Namespace: rt.ns}
	if rt.kind == kindUploads {
		permission.MountFrom, _ = mountSource(r)
	}

	session, err := h.access.Authorize(info, r, permission)
	if err != nil {
		return h.access.Challenge(r, err, permission)
	}

	session.Scanning = r.Header.Get(model.HeaderScan) != ""
	beginAttempt(info, r, rt)

	err = h.dispatch(w, r, rt, session, target)
	if _, isReadOnly := errors.AsType[*mirror.ReadOnlyError](err); isReadOnly {
		w.Header().Set("Allow", "GET, HEAD")
	}

	// The permission can be revoked while the handler runs, so its error may need an authentication challenge too.
	return h.access.Challenge(r, err, permission)
}

// dispatch serves an authorized request locally, with two exceptions. A request for another node's upload is relayed to
// that node, and a pull is relayed to the leader if this node's state lags too far behind.
func (h *Registry) dispatch(
	w http.ResponseWriter, r *http.Request, rt route, s *httpguard.Session, target endpoint,
) error {
	if target.needs == httpguard.PushOrScan {
		if err := h.admitPush(r, rt, s); err != nil {
			return err
		}
	}

	if rt.kind == kindUpload || rt.kind == kindUploads {
		endTransfer, err := s.Request.BeginTransfer(r.Context(), r.ContentLength)
		if err != nil {
			return err
		}
		defer endTransfer()
	}

	if h.isElsewhere(rt) {
		return h.relayUpload(w, r, rt, s)
	}

	if s.Request.Behind != nil && target.needs == httpguard.Pull {
		return h.relayPull(w, r, rt, s, s.Request.Behind)
	}

	err := target.serve(w, r, rt, s)
	if target.needs != httpguard.Pull {
		return err
	}
	if errors.Is(err, images.ErrBehind) {
		return h.relayPull(w, r, rt, s, err)
	}

	return h.explainUnknown(rt, err)
}

// admitPush decides whether a request runs under the push or the scan permission. It also refuses content early that
// images.Gate would refuse only after the client has uploaded it, and every request of a push on a node that has
// long been without a majority.
func (h *Registry) admitPush(r *http.Request, rt route, s *httpguard.Session) error {
	if err := h.images.Manifests.CheckMajority(s.Who()); err != nil {
		return err
	}

	if !s.MayPush(rt.repo) {
		s.Scanning = true
	} else if err := s.Also(httpguard.Push, rt.repo); err != nil {
		return err
	}

	if r.Method != http.MethodPost && r.Method != http.MethodPut {
		return nil
	}
	return h.images.Gate.CheckUpload(r.Context(), s.Who(), rt.repo)
}

// findEndpoint looks up a request in the routing table. If the route doesn't support the method, findEndpoint sets the
// Allow header and returns ErrMethod.
func (h *Registry) findEndpoint(w http.ResponseWriter, r *http.Request, rt route) (endpoint, error) {
	methods := h.table[rt.kind]
	found, ok := methods[r.Method]
	if !ok {
		allowed := slices.Sorted(maps.Keys(methods))
		w.Header().Set("Allow", strings.Join(allowed, ", "))
		return endpoint{}, ErrMethod
	}

	return found, nil
}

// ErrMethod means that an endpoint doesn't support the request's HTTP method. A handler that returns it must also set
// the Allow header.
var ErrMethod error = apierr.New(405, apierr.Unsupported,
	"this endpoint doesn't support the method; the Allow header lists the supported methods")

// ServePeer serves a request that another node has authorized and relayed to this one. It never relays the request
// further. It returns fsm.ErrAccessChanged if permissions have changed since the other node checked them, and
// blobsync.ErrUploadUnknown if this node doesn't own the upload. As with Serve, the caller must send the error
// response.
func (h *Registry) ServePeer(w http.ResponseWriter, r *http.Request) error {
	info := request.Of(w)
	info.SetIdle(request.BodyIdle)

	rt, err := parseRoute(r.URL.EscapedPath())
	if err != nil {
		return err
	}

	session, err := h.access.FromPeer(info, r)
	if err != nil {
		return err
	}
	session.Scanning = r.Header.Get(model.HeaderScan) != ""

	target, err := h.findEndpoint(w, r, rt)
	if err != nil {
		return err
	}

	if h.isElsewhere(rt) {
		return blobsync.ErrUploadUnknown
	}

	beginAttempt(info, r, rt)

	if target.needs == httpguard.Pull {
		if err := session.AwaitLease(r.Context()); err != nil {
			return err
		}
	}

	// An upload needs no identity. The relaying node repeats its commit if the permissions have changed.
	if target.needs == httpguard.Pull || rt.kind == kindManifest {
		if err := session.AuthorizeRelayed(r, httpguard.Permission{Need: target.needs, Repo: rt.repo}); err != nil {
			return flagAccessChange(w, err)
		}
	}

	if rt.kind == kindManifest && target.needs == httpguard.PushOrScan {
		if err := h.admitPush(r, rt, session); err != nil {
			return flagAccessChange(w, err)
		}
	}

	err = flagAccessChange(w, target.serve(w, r, rt, session))
	return retryableByPodman(r, err)
}

// flagAccessChange returns err. If err is fsm.ErrAccessChanged, flagAccessChange also sets a header to tell the
// relaying node that its view of the permissions was outdated.
func flagAccessChange(w http.ResponseWriter, err error) error {
	if errors.Is(err, fsm.ErrAccessChanged) {
		w.Header().Set(httpguard.HeaderVersion, "changed")
	}
	return err
}

// getRoot serves /v2/, which clients request to check that they are talking to a registry.
func getRoot(w http.ResponseWriter, _ *http.Request, _ route, _ *httpguard.Session) error {
	return request.WriteJSON(w, struct{}{})
}

// reserveMemory reserves n bytes of memory for a request, waiting if necessary. The caller must release the permit.
func (h *base) reserveMemory(ctx context.Context, s *httpguard.Session, n int64) (*limits.Permit, error) {
	return h.memory.Acquire(ctx, s.Request.Source, n, s.Request)
}

// accepted responds with status 202 and no body.
func accepted(w http.ResponseWriter) error {
	w.Header().Set("Content-Length", "0")
	w.WriteHeader(http.StatusAccepted)
	return nil
}
