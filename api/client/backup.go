package client

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"hash"
	"hash/crc32"
	"io"
	"net/http"
	"strings"

	"github.com/opencontainers/go-digest"

	"pier/internal/blobbatch"
)

// HoldRequest pauses garbage collection during a backup. The pause, called a hold, expires unless the request is
// repeated within ten minutes.
type HoldRequest struct {
	// Backup is an ID of up to 64 bytes that the caller chooses for its backup. Each backup pauses garbage collection
	// independently.
	Backup string `json:"backup" api:"optional"`
	// Hours is the longest time that garbage collection may stay paused, in hours, up to 24. A value of 0 ends the
	// pause.
	Hours uint32 `json:"hours" api:"optional"`
}

func (r HoldRequest) target() string {
	return summarize(r.Backup, Setting{Name: "hours", Field: &r.Hours})
}

// HoldImages pauses or resumes garbage collection, so that no image is removed while a backup reads it.
var HoldImages = Call[HoldRequest, None]{
	Path: "/backup/hold", Stability: Internal, Right: MayBackUp, Target: HoldRequest.target,
}

// FinishBackup records that a backup has just completed. The metrics and `pier doctor` report the time since the last
// backup.
var FinishBackup = Call[None, None]{Path: "/backup/finish", Stability: Internal, Right: MayBackUp}

// A backup downloads the replicated state and the blobs from these paths, which are relative to Prefix. All require
// the backup permission, and return raw bytes rather than JSON.
const (
	PathState     = "/backup/state"
	PathBlobs     = "/backup/blobs/"
	PathBlobBatch = "/backup/batch"
)

// ReadState writes a consistent snapshot of the cluster's replicated state to w. It returns an error if the download
// fails or doesn't match its checksum, in which case the caller must discard what was written.
func (c *Client) ReadState(ctx context.Context, w io.Writer) error {
	resp, err := c.send(ctx, http.MethodGet, Prefix+PathState+"?checksum=crc32c", controlScope, "", nil)
	if err != nil {
		return err
	}
	defer func() { _ = resp.Body.Close() }()

	checksum := NewStateChecksum(true)
	if err := CopyState(io.MultiWriter(w, checksum), resp.Body); err != nil {
		return fmt.Errorf("download the cluster state: %w", err)
	}

	if resp.Header.Get(HeaderChecksum) != hex.EncodeToString(checksum.Sum(nil)) {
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

// ReadBlobs downloads up to 256 blobs of at most 256 KiB each in one request, and verifies their digests. The result
// lacks the blobs that the node didn't supply; request those with OpenBlob.
func (c *Client) ReadBlobs(ctx context.Context, digests []digest.Digest) (map[digest.Digest][]byte, error) {
	names := make([]string, len(digests))
	for i, d := range digests {
		names[i] = d.String()
	}

	target := Prefix + PathBlobBatch + "?digests=" + strings.Join(names, ",")
	resp, err := c.send(ctx, http.MethodGet, target, controlScope, "", nil)
	if err != nil {
		return nil, err
	}
	defer func() { _ = resp.Body.Close() }()

	blobs := make(map[digest.Digest][]byte, len(digests))
	err = blobbatch.ReadResponse(resp.Body, digests, func(i int, content []byte) error {
		blobs[digests[i]] = bytes.Clone(content)
		return nil
	})
	return blobs, err
}

// NewStateChecksum returns the hash for HeaderChecksum: CRC-32C if crc is true, and otherwise SHA-256. The checksum
// travels with the state, so it can reveal only accidental damage, for which CRC-32C needs much less CPU time.
func NewStateChecksum(crc bool) hash.Hash {
	if crc {
		return crc32.New(crc32.MakeTable(crc32.Castagnoli))
	}

	return sha256.New()
}

// CopyState is like io.Copy, but has a buffer that is large enough to copy gigabytes with few system calls.
func CopyState(to io.Writer, from io.Reader) error {
	// The wrappers hide the ReadFrom and WriteTo methods, which would bypass the buffer.
	_, err := io.CopyBuffer(struct{ io.Writer }{to}, struct{ io.Reader }{from}, make([]byte, 256<<10))
	return err
}

// HeaderChecksum is the response header that holds the checksum of a state snapshot, in hexadecimal. It is a SHA-256
// hash, unless the request has the parameter checksum=crc32c.
const HeaderChecksum = "Pier-Checksum"
