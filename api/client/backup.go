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

// HoldRequest pauses garbage collection for at most Hours; 0 resumes it. The pause also ends if the backup doesn't
// repeat the request within ten minutes.
type HoldRequest struct {
	Backup string `json:"backup"` // any ID: each backup has its own hold
	Hours  uint32 `json:"hours"`
}

// HoldImages keeps the cluster from removing images during a backup.
var HoldImages = Call[HoldRequest, None]{Path: "/backup/hold", Right: MayBackUp}

// FinishBackup records that a complete backup has just been made. The metrics and `pier doctor` report its age.
var FinishBackup = Call[None, None]{Path: "/backup/finish", Right: MayBackUp}

// The paths from which a backup reads the state and the blobs. They need the right backup, and don't answer JSON.
const (
	PathState = "/backup/state"
	PathBlobs = "/backup/blobs/"
)

// ReadState writes a consistent copy of the cluster's state to w.
func (c *Client) ReadState(ctx context.Context, w io.Writer) error {
	resp, err := c.send(ctx, http.MethodGet, Prefix+PathState, controlScope, "", nil)
	if err != nil {
		return err
	}
	defer func() { _ = resp.Body.Close() }()
	sum := sha256.New()
	if _, err := io.Copy(io.MultiWriter(w, sum), resp.Body); err != nil {
		return fmt.Errorf("read the node's answer: %w", err)
	}
	if resp.Header.Get(HeaderChecksum) != hex.EncodeToString(sum.Sum(nil)) {
		return errors.New("the received copy of the state is damaged; try again")
	}
	return nil
}

// OpenBlob returns a blob's content. The caller must check its digest. If no node has the blob, the error is an *Error
// with the status 404.
func (c *Client) OpenBlob(ctx context.Context, d digest.Digest) (io.ReadCloser, error) {
	resp, err := c.send(ctx, http.MethodGet, Prefix+PathBlobs+d.String(), controlScope, "", nil)
	if err != nil {
		return nil, err
	}
	return resp.Body, nil
}

// HeaderChecksum is the header that has the SHA-256 of a state in hex.
const HeaderChecksum = "Pier-Checksum"
