package admin

import (
	"bytes"
	"context"
	"encoding/hex"
	"fmt"
	"io"
	"net/http"
	"strings"
	"time"

	"github.com/go-chi/chi/v5"
	"github.com/opencontainers/go-digest"

	"pier/api/access/httpguard"
	"pier/api/client"
	"pier/api/request"
	"pier/fsm"
	"pier/images"
	"pier/images/propose"
	"pier/internal/blobbatch"
	"pier/internal/oci"
)

// backup serves the calls that `pier backup create` uses to download the replicated state and the blobs.
type backup struct {
	state *fsm.State
	blobs *images.Blobs
}

func (b backup) routes() []route {
	return []route{
		callRoute(client.HoldImages, holdImages),
		callRoute(client.FinishBackup, finishBackup),
		downloadRoute(client.PathState, b.getState),
		downloadRoute(client.PathBlobs+"{digest}", b.getBlob),
		downloadRoute(client.PathBlobBatch, b.getBlobBatch),
	}
}

func holdImages(ctx context.Context, s *httpguard.Session, in client.HoldRequest) (client.None, error) {
	_, err := s.Propose(ctx, fsm.Hold{Hours: in.Hours, Backup: in.Backup})
	return client.None{}, err
}

// finishBackup records the current time as the time of the last complete backup.
func finishBackup(ctx context.Context, s *httpguard.Session, _ client.None) (client.None, error) {
	now := time.Now().UTC().Format(time.RFC3339)
	_, err := s.Propose(ctx, fsm.SetSetting{Key: fsm.SettingLastBackup, Value: now})
	return client.None{}, err
}

// downloadRoute returns a route that responds with a file instead of JSON. The route requires the backup permission.
func downloadRoute(path string, send func(http.ResponseWriter, *http.Request) error) route {
	required := httpguard.Permission{Need: httpguard.Backup}

	serve := func(a *Admin, w http.ResponseWriter, r *http.Request) error {
		info := request.Of(w)
		info.Object.Action = client.Prefix + path

		s, err := a.access.Authorize(info, r, required)
		if err != nil {
			return a.access.Challenge(r, err, required)
		}
		info.BeginPushOrPull()

		if err := s.Wait(r.Context(), propose.Latest); err != nil {
			return a.access.Challenge(r, err, required)
		}

		// Browsers must never render a blob, because it could be an HTML page whose scripts call this API.
		w.Header().Set("Content-Type", "application/octet-stream")
		w.Header().Set("X-Content-Type-Options", "nosniff")

		err = send(w, r)
		return a.access.Challenge(r, err, required)
	}
	return route{method: http.MethodGet, path: path, stability: client.Internal, serve: serve}
}

// getState sends a copy of the replicated state as the body, and its checksum in a header.
func (b backup) getState(w http.ResponseWriter, r *http.Request) error {
	// A restore tells the backups of different clusters apart by this ID.
	if _, err := b.state.AwaitClusterID(r.Context()); err != nil {
		return err
	}

	hash := client.NewStateChecksum(r.URL.Query().Get("checksum") == "crc32c")

	snapshot, err := b.state.OpenCopy(hash)
	if err != nil {
		return err
	}
	defer func() { _ = snapshot.Close() }()

	checksum := make([]byte, hash.Size())
	if _, err := io.ReadFull(snapshot, checksum); err != nil {
		return err
	}

	w.Header().Set(client.HeaderChecksum, hex.EncodeToString(checksum))
	w.WriteHeader(http.StatusOK)
	return client.CopyState(w, snapshot)
}

func (b backup) getBlob(w http.ResponseWriter, r *http.Request) error {
	d, err := oci.ParseDigest(chi.URLParam(r, "digest"))
	if err != nil {
		return err
	}

	blob, err := b.state.BlobByDigest(d)
	if err != nil {
		return err
	}

	content, err := b.blobs.OpenForBackup(r.Context(), blob)
	if err != nil {
		return err
	}
	defer func() { _ = content.Close() }()

	// A blob in the bucket is only fetched by the first read, whose error the client needs to see.
	start, err := io.ReadAll(io.LimitReader(content, 1))
	if err != nil {
		return err
	}

	w.WriteHeader(http.StatusOK)
	_, err = io.Copy(w, io.MultiReader(bytes.NewReader(start), content))
	return err
}

// getBlobBatch sends several small blobs. It omits those that it can't read, and the client learns the reason when it
// requests them one by one.
func (b backup) getBlobBatch(w http.ResponseWriter, r *http.Request) error {
	list := strings.ReplaceAll(r.URL.Query().Get("digests"), ",", "\n")
	digests, err := blobbatch.ReadRequest(strings.NewReader(list))
	if err != nil {
		return fmt.Errorf("%w: %w", oci.ErrDigestInvalid, err)
	}

	w.WriteHeader(http.StatusOK)
	return blobbatch.WriteResponse(w, digests, func(d digest.Digest) ([]byte, bool) {
		blob, err := b.state.BlobByDigest(d)
		if err != nil || blob.Size > blobbatch.MaxBlobSize {
			return nil, false
		}

		content, err := b.blobs.OpenForBackup(r.Context(), blob)
		if err != nil {
			return nil, false
		}
		defer func() { _ = content.Close() }()

		data, err := io.ReadAll(content)
		return data, err == nil
	})
}
