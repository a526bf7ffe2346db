package images_test

import (
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"

	"pier/api/client"
	"pier/internal/model"
	"pier/test/kit/bubble"
)

func TestOnlyANewerReportRemovesAReport(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s := startScanSite(t)
		attach := func(role, annotation, value string) digest.Digest {
			d, err := s.scanner.api.AttachScanResult(t.Context(), s.target(s.scanner, "grype"), client.ScanResult{
				Tool: "grype", Role: role, MediaType: cycloneDXType, Document: []byte(smallSBOM),
				Annotations: map[string]string{annotation: value},
			})
			s.Must(err)
			return d
		}

		postdated := attach(model.ScanReport, v1.AnnotationCreated, "2999-01-01T00:00:00Z")
		disguised := attach(model.ScanFailure, model.AnnotationScanRole, model.ScanReport)
		older := attach(model.ScanReport, v1.AnnotationCreated, "1999-01-01T00:00:00Z")
		s.wantReferrers(postdated, disguised, older)

		time.Sleep(time.Second)
		s.wantReferrers(s.mustAttach(s.scanner, "grype", model.ScanReport))
	})
}
