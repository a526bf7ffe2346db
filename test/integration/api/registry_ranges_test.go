package api

import (
	"bytes"
	"fmt"
	"mime"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"pier/test/kit/apitest"
	"pier/test/kit/bubble"
)

func TestRangesAreAnsweredAsByServeContent(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.New(t, 1, nil)
		content := []byte("abcdefghijklmnopqrst")
		d := f.PushBlob(f.Nodes[0], "a", content)
		etag := `"` + d.String() + `"`

		compare := func(ranges, ifRange string) {
			request := httptest.NewRequest("GET", "http://localhost/v2/a/blobs/"+d.String(), nil)
			request.Header.Set("Range", "bytes="+ranges)
			request.Header.Set("If-Range", ifRange)

			standard := httptest.NewRecorder()
			standard.Header().Set("ETag", etag)
			standard.Header().Set("Content-Type", "application/octet-stream")
			http.ServeContent(standard, request, "", time.Time{}, bytes.NewReader(content))

			own := httptest.NewRecorder()
			f.Nodes[0].API.Handler().ServeHTTP(own, request)

			if got, want := describeRanges(own), describeRanges(standard); got != want {
				t.Errorf("the response to the ranges %q with If-Range %q = %q, want %q", ranges, ifRange, got, want)
			}
		}

		forms := []string{
			"", "-", "5", "0-", "0-0", "3-8", " 3 - 8 ", "+3-+8", "8-3", "19-", "19-99", "20-", "20-x", "x-3", "3-x",
			"-0", "-5", "-99", "--5", "1-9223372036854775807", "1-9223372036854775808",
		}
		for _, first := range forms {
			for _, ifRange := range []string{"", etag, "W/" + etag, `"other"`, "Sat, 01 Jan 2000 00:00:00 GMT"} {
				compare(first, ifRange)
			}
			for _, second := range forms {
				compare(first+","+second, "")
			}
		}
	})
}

// describeRanges returns a response as text, without its random boundary and without the wording of a refusal.
func describeRanges(response *httptest.ResponseRecorder) string {
	if response.Code >= http.StatusBadRequest {
		return http.StatusText(response.Code)
	}

	header := response.Header()
	mediaType, params, _ := mime.ParseMediaType(header.Get("Content-Type"))
	body := strings.ReplaceAll(response.Body.String(), params["boundary"], "")
	return fmt.Sprintln(response.Code, mediaType, header["Content-Range"], header["Content-Length"],
		header["Accept-Ranges"], body)
}
