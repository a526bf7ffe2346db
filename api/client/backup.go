package client

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"net/http"

	"github.com/opencontainers/go-digest"
)

// HoldRequest pauses garbage collection during a backup. The pause, called a hold, expires unless the request is
// repeated within ten minutes.
type HoldRequest struct {
	// Backup is an ID of up to 64 bytes that the caller chooses for its backup. Each backup pauses garbage collection
	// independently.
	Backup string `json:"backup"`
	// Hours is the longest time that garbage collection may stay paused, in hours, up to 24. A value of 0 ends the
	// pause.
	Hours uint32 `json:"hours"`
}

// HoldImages pauses or resumes garbage collection, so that no image is removed while a backup reads it.
var HoldImages = Call[HoldRequest, None]{Path: "/backup/hold", Right: MayBackUp}

// FinishBackup records that a backup has just completed. The metrics and `pier doctor` report the time since the last
// backup.
var FinishBackup = Call[None, None]{Path: "/backup/finish", Right: MayBackUp}

// A backup downloads the replicated state and the blobs from these paths, which are relative to Prefix. Both require
// the backup permission, and return raw bytes rather than JSON.
const (
	PathState = "/backup/state"
	PathBlobs = "/backup/blobs/"
)

// ReadState writes a consistent snapshot of the cluster's replicated state to w. It returns an error if the download
// fails or doesn't match its checksum, in which case the caller must discard what was written.
func (c *Client) ReadState(ctx context.Context, w io.Writer) error {
	resp, err := c.send(ctx, http.MethodGet, Prefix+PathState, controlScope, "", nil)
	if err != nil {
		return err
	}
	defer func() { _ = resp.Body.Close() }()

	hash := sha256.New()
	if _, err := io.Copy(io.MultiWriter(w, hash), resp.Body); err != nil {
		return fmt.Errorf("download the cluster state: %w", err)
	}

	if resp.Header.Get(HeaderChecksum) != hex.EncodeToString(hash.Sum(nil)) {
		return errors.New("the downloaded cluster state is damaged (checksum mismatch); try again")
	}
	return nil
}

// OpenBlob downloads a blob from any repository, for a backup. The caller must verify the digest and close the reader.
// If no node has the blob, OpenBlob returns an *Error with status 404.
func (c *Client) OpenBlob(ctx context.Context, d digest.Digest) (io.ReadCloser, error) {
	resp, err := c.send(ctx, http.MethodGet, Prefix+PathBlobs+d.String(), controlScope, "", nil)
	if err != nil {
		return nil, err
	}
	return resp.Body, nil
}

// HeaderChecksum is the response header that holds the SHA-256 hash of a state snapshot, in hexadecimal.
const HeaderChecksum = "Pier-Checksum"
