package registry

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"mime/multipart"
	"net/http"
	"net/textproto"
	"strconv"
	"strings"

	"pier/api/apierr"
	"pier/blobsync"
	"pier/internal/model"
)

// This file implements range requests (RFC 9110, section 14). It responds as http.ServeContent does, which can't be
// used here: that function needs an open blob and doesn't reveal the ranges, but the ranges decide how to open a blob.

// maxRanges is how many ranges of a blob one request may ask for. Refusing more is better than sending the whole blob:
// Podman asks for up to 1,024 ranges, and retries with half as many after status 400.
const maxRanges = 200

// errUnsatisfiable means that a Range header is malformed, or that all its ranges lie beyond the end of the blob.
var errUnsatisfiable = errors.New("the range can't be satisfied")

// requestedRanges returns the ranges with which to answer a GET request, or none if the whole blob is to be sent. It
// fails with errUnsatisfiable, or with status 400 if the ranges would cost too much.
func requestedRanges(header http.Header, blob model.Blob) ([]blobsync.Range, error) {
	// HTTP lets a server ignore ranges of empty content and ranges in unknown units.
	list, isInBytes := strings.CutPrefix(header.Get("Range"), "bytes=")
	if !isInBytes || blob.Size == 0 {
		return nil, nil
	}

	if strings.Count(list, ",") >= maxRanges {
		return nil, apierr.New(400, apierr.RangeInvalid,
			"at most %d ranges are allowed; ask for fewer, larger ones", maxRanges)
	}

	ranges, isSatisfiable := parseRanges(list, blob.Size)
	if returnsToEarlierPiece(ranges) {
		return nil, apierr.New(400, apierr.RangeInvalid, "ask for the ranges in ascending order, without overlaps")
	}

	// Only the blob's strong entity tag satisfies If-Range. A date never does, because blobs have none.
	if ifRange := header.Get("If-Range"); ifRange != "" && !strings.HasPrefix(ifRange, etag(blob.Digest)) {
		return nil, nil
	}
	if !isSatisfiable {
		return nil, errUnsatisfiable
	}
	if totalLength(ranges) > blob.Size {
		return nil, nil // The ranges overlap so much that the whole blob is shorter.
	}

	return ranges, nil
}

// refuseRanges turns an error of requestedRanges into the handler's error. size is that of the whole blob.
func refuseRanges(w http.ResponseWriter, err error, size int64) error {
	if !errors.Is(err, errUnsatisfiable) {
		return err
	}

	w.Header().Set("Content-Range", fmt.Sprintf("bytes */%d", size))
	return apierr.New(416, apierr.RangeInvalid, "the range is outside this content, which has %d bytes", size)
}

// parseRanges parses a list such as "0-9,500-,-5". It leaves out the ranges that begin beyond the end of the blob.
func parseRanges(list string, size int64) (ranges []blobsync.Range, isSatisfiable bool) {
	hasSkipped := false
	for text := range strings.SplitSeq(list, ",") {
		if textproto.TrimString(text) == "" {
			continue
		}

		from, to, hasDash := strings.Cut(text, "-")
		from = textproto.TrimString(from)
		to = textproto.TrimString(to)
		first, hasFirst := parsePosition(from)
		last, hasLast := parsePosition(to)

		switch {
		case !hasDash:
			return nil, false
		case from == "" && hasLast: // The form -5 stands for the last five bytes.
			ranges = append(ranges, blobsync.Range{Start: max(size-last, 0), End: size})
		case hasFirst && first >= size:
			hasSkipped = true
		case hasFirst && to == "":
			ranges = append(ranges, blobsync.Range{Start: first, End: size})
		case hasFirst && hasLast && first <= last:
			ranges = append(ranges, blobsync.Range{Start: first, End: min(last, size-1) + 1})
		default:
			return nil, false
		}
	}

	return ranges, len(ranges) > 0 || !hasSkipped
}

// parsePosition parses a number in a Range header. Unlike parseOffset, it accepts a plus sign and refuses an overflow.
func parsePosition(text string) (int64, bool) {
	n, err := strconv.ParseUint(strings.TrimPrefix(text, "+"), 10, 63)
	return int64(n), err == nil
}

// returnsToEarlierPiece reports whether the ranges could make the node read a piece from the bucket twice.
func returnsToEarlierPiece(ranges []blobsync.Range) bool {
	var reached int64
	for _, r := range ranges {
		if r.Len() == 0 {
			continue
		}
		if r.Start/model.PieceSize < reached {
			return true
		}
		reached = (r.End - 1) / model.PieceSize
	}
	return false
}

func totalLength(ranges []blobsync.Range) int64 {
	var total int64
	for _, r := range ranges {
		total += r.Len()
	}
	return total
}

// wantOf describes the result of requestedRanges to package blobsync, which chooses the blob's source accordingly.
func wantOf(blob model.Blob, ranges []blobsync.Range) blobsync.Want {
	switch len(ranges) {
	case 0:
		return blobsync.WantWhole(blob)
	case 1:
		return blobsync.WantRange(blob, ranges[0])
	default:
		return blobsync.WantParts()
	}
}

func contentRange(r blobsync.Range, size int64) string {
	return fmt.Sprintf("bytes %d-%d/%d", r.Start, r.End-1, size)
}

// sendRange responds with the range for which src was opened. size is that of the whole blob.
func sendRange(w http.ResponseWriter, src *blobsync.Reader, r blobsync.Range, size int64) error {
	w.Header().Set("Content-Range", contentRange(r, size))
	writeBlobHeader(w, http.StatusPartialContent, r.Len())

	_, err := src.Send(w, r.Len())
	return err
}

// sendMultipart responds with several ranges. size is that of the whole blob.
func sendMultipart(w http.ResponseWriter, src io.ReadSeeker, ranges []blobsync.Range, size int64) error {
	body := multipart.NewWriter(w)
	w.Header().Set("Content-Type", "multipart/byteranges; boundary="+body.Boundary())
	writeBlobHeader(w, http.StatusPartialContent, multipartLength(ranges, size))

	for _, r := range ranges {
		part, err := body.CreatePart(partHeader(r, size))
		if err != nil {
			return err
		}
		if _, err := src.Seek(r.Start, io.SeekStart); err != nil {
			return err
		}
		if _, err := io.CopyN(part, src, r.Len()); err != nil {
			return err
		}
	}

	return body.Close()
}

// multipartLength returns the length of the body that sendMultipart writes. All random boundaries are equally long.
func multipartLength(ranges []blobsync.Range, size int64) int64 {
	var framing bytes.Buffer // Writes to a buffer never fail.
	body := multipart.NewWriter(&framing)
	for _, r := range ranges {
		_, _ = body.CreatePart(partHeader(r, size))
	}
	_ = body.Close()

	return int64(framing.Len()) + totalLength(ranges)
}

func partHeader(r blobsync.Range, size int64) textproto.MIMEHeader {
	return textproto.MIMEHeader{"Content-Range": {contentRange(r, size)}, "Content-Type": {typeBytes}}
}
