package admin

import (
	"context"
	"errors"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/api/access"
	"pier/api/client"
	"pier/images/report"
	"pier/internal/model"
	"pier/internal/oci"
)

// countTimeout limits the wait for the documents of one image.
const countTimeout = 30 * time.Second

func (f Finder) countScan(
	ctx context.Context, s *access.Session, in client.ScanCountsRequest,
) (client.ScanFindings, error) {
	image, err := resolveImage(f.images.Catalog, s, client.ImageRequest{Repository: in.Repository, Digest: in.Digest})
	if err != nil {
		return client.ScanFindings{}, err
	}

	ctx, cancel := context.WithTimeout(ctx, countTimeout)
	defer cancel()

	counts, dismissed, err := f.images.Reports.CountScan(ctx, oci.Repo(in.Repository), image, digest.Digest(in.Report))
	switch {
	case errors.Is(err, report.ErrNoScan):
		return client.ScanFindings{}, nil
	case err != nil:
		const reason = "a document that is attached to the image can't be read right now; try again"
		return client.ScanFindings{}, &model.UnavailableError{Reason: reason, Err: err}
	}

	return client.ScanFindings{Counts: &client.ScanCounts{
		Critical:  counts[report.Critical],
		High:      counts[report.High],
		Medium:    counts[report.Medium],
		Low:       counts[report.Low],
		Unknown:   counts[report.Unknown],
		Dismissed: dismissed,
	}}, nil
}
