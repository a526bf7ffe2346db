package admin

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"io"
	"net/http"
	"time"

	"github.com/go-chi/chi/v5"

	"pier/api/access"
	"pier/api/client"
	"pier/api/request"
	"pier/fsm"
	"pier/images"
)

// backup sends the state and the blobs to `pier backup`.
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
	}
}

func holdImages(ctx context.Context, s *access.Session, in client.HoldRequest) (client.None, error) {
	_, err := s.Propose(ctx, fsm.Hold{Hours: in.Hours, Backup: in.Backup})
	return client.None{}, err
}

func finishBackup(ctx context.Context, s *access.Session, _ client.None) (client.None, error) {
	_, err := s.Propose(ctx, fsm.SetSetting{Key: fsm.SettingLastBackup, Value: time.Now().UTC().Format(time.RFC3339)})
	return client.None{}, err
}

// downloadRoute returns the route of a call that answers a backup with a file instead of JSON.
func downloadRoute(path string, send func(http.ResponseWriter, *http.Request) error) route {
	serve := func(a *Admin, w http.ResponseWriter, r *http.Request) error {
		x := request.Of(w)
		x.Object.Action = client.Prefix + path
		p := access.Permission{Need: access.Backup}
		s, err := a.access.Authorize(x, r, p)
		if err == nil {
			err = s.Wait(r.Context(), images.Latest)
		}
		if err == nil {
			w.Header().Set("Content-Type", "application/octet-stream")
			w.Header().Set("X-Content-Type-Options", "nosniff") // a blob may be a page that calls this API
			err = send(w, r)
		}
		return a.access.Challenge(r, err, p)
	}
	return route{method: http.MethodGet, path: path, serve: serve}
}

// getState sends a copy of the state, which is a snapshot as a follower gets it: a checksum, then the file.
func (b backup) getState(w http.ResponseWriter, _ *http.Request) error {
	_, from, err := b.state.Snapshots().Open("state")
	if err != nil {
		return err
	}
	defer func() { _ = from.Close() }()
	sum := make([]byte, sha256.Size)
	if _, err := io.ReadFull(from, sum); err != nil {
		return err
	}
	w.Header().Set(client.HeaderChecksum, hex.EncodeToString(sum))
	w.WriteHeader(http.StatusOK)
	_, err = io.Copy(w, from)
	return err
}

func (b backup) getBlob(w http.ResponseWriter, r *http.Request) error {
	d, err := fsm.ParseDigest(chi.URLParam(r, "digest"))
	if err != nil {
		return err
	}
	blob, err := b.state.BlobByDigest(d)
	if err != nil {
		return err
	}
	from, err := b.blobs.OpenIfHeld(r.Context(), blob)
	if err != nil {
		return err
	}
	defer func() { _ = from.Close() }()
	w.WriteHeader(http.StatusOK)
	_, err = io.Copy(w, from)
	return err
}
