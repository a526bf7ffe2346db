package s3

import (
	"bytes"
	"cmp"
	"encoding/xml"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"

	"github.com/minio/minio-go/v7"
)

// Only the store can say that something is missing. A proxy whose backend is down may respond with status 404, or with
// a maintenance page, and minio-go v7.4.1 takes those for a missing object, an empty listing or an object's content.
// storeOnly therefore turns them into status 503 before the library sees them. From then on, fs.ErrNotExist and IsGone
// are the store's own word, and every other failure is a *RequestError, which says nothing about the objects.

// sniffSize is how many bytes of a response are enough to tell who has sent it.
const sniffSize = 8 << 10

// storeOnly is a transport that replaces the misleading responses of other servers.
type storeOnly struct{ next http.RoundTripper }

func (t storeOnly) RoundTrip(request *http.Request) (*http.Response, error) {
	response, err := t.next.RoundTrip(request)
	if err != nil {
		return nil, err
	}

	isFromStore := testFor(request, response)
	if isFromStore == nil {
		return response, nil
	}

	start, err := io.ReadAll(io.LimitReader(response.Body, sniffSize))
	if err != nil {
		return nil, errors.Join(err, response.Body.Close())
	}

	if !isFromStore(start) {
		_ = response.Body.Close()
		return asOutage(response, start), nil
	}

	response.Body = struct {
		io.Reader
		io.Closer
	}{io.MultiReader(bytes.NewReader(start), response.Body), response.Body}
	return response, nil
}

// testFor returns a test for the start of a response's body, or nil if the response can't mislead.
func testFor(request *http.Request, response *http.Response) (isFromStore func(start []byte) bool) {
	isPage := strings.HasPrefix(response.Header.Get("Content-Type"), "text/html")

	switch {
	case response.StatusCode == http.StatusNotFound:
		return func(start []byte) bool { return xml.Unmarshal(start, new(minio.ErrorResponse)) == nil }
	case response.StatusCode != http.StatusOK:
		return nil
	case request.Method == http.MethodPut:
		return func([]byte) bool { return response.Header.Get("ETag") != "" }
	case request.URL.Query().Has("list-type"):
		return func(start []byte) bool { return bytes.Contains(start, []byte("ListBucket")) }
	case isPage && response.Header.Get("X-Amz-Request-Id") == "":
		// Some stores give this type to their empty responses.
		return func(start []byte) bool { return !strings.HasPrefix(http.DetectContentType(start), "text/html") }
	}
	return nil
}

// asOutage returns an S3 error with status 503 that quotes another server's response.
func asOutage(foreign *http.Response, body []byte) *http.Response {
	message := fmt.Sprintf("the response (%s: %.80q) isn't from an S3 server; check the endpoint, and whether the store "+
		"behind its proxy is running", foreign.Status, bytes.TrimSpace(body))
	document, _ := xml.Marshal(minio.ErrorResponse{Code: "ServiceUnavailable", Message: message}) // Strings always encode.

	return &http.Response{
		Status:        "503 Service Unavailable",
		StatusCode:    http.StatusServiceUnavailable,
		Header:        make(http.Header),
		Body:          io.NopCloser(bytes.NewReader(document)),
		ContentLength: int64(len(document)),
		Request:       foreign.Request,
	}
}

// RequestError means that a request to the store has failed. It is no evidence that an object is missing or damaged.
type RequestError struct{ Err error }

func (e *RequestError) Error() string { return e.Err.Error() }
func (e *RequestError) Unwrap() error { return e.Err }

// IsRequestError reports whether err wraps a *RequestError.
func IsRequestError(err error) bool {
	_, ok := errors.AsType[*RequestError](err)
	return ok
}

// IsRefusal reports whether a request has failed in a way that repeating it won't change.
func IsRefusal(err error) bool {
	response, _ := errors.AsType[minio.ErrorResponse](err)
	asksForRetry := slices.Contains([]int{http.StatusRequestTimeout, http.StatusTooManyRequests}, response.StatusCode)

	return IsFull(err) || (response.StatusCode/100 == 4 && !asksForRetry)
}

// download is the body of an object. It keeps returning its first error, so that no decoder can lose it.
type download struct {
	io.ReadCloser
	err error
}

func (d *download) Read(p []byte) (int, error) {
	if d.err != nil {
		return 0, d.err
	}

	n, err := d.ReadCloser.Read(p)
	if err != nil && err != io.EOF {
		d.err = &RequestError{fmt.Errorf("the connection to the S3 server has broken: %w", err)}
	}
	return n, cmp.Or(d.err, err)
}

func codeOf(err error) string {
	response, _ := errors.AsType[minio.ErrorResponse](err)
	return response.Code
}

// IsArchived reports whether a read has failed because the object is in an archive, such as Glacier.
func IsArchived(err error) bool { return codeOf(err) == "InvalidObjectState" }

// IsGone reports whether a request has failed because the whole bucket doesn't exist.
func IsGone(err error) bool { return codeOf(err) == minio.NoSuchBucket }

// IsFull reports whether a write has failed because the bucket is full or has reached a quota. It knows the error codes
// of Ceph and MinIO.
func IsFull(err error) bool {
	return slices.Contains([]string{"QuotaExceeded", "XMinioAdminBucketQuotaExceeded", "XMinioStorageFull"}, codeOf(err))
}

// Explain turns an error of minio-go into a *RequestError, with advice if it is about credentials. It returns nil for
// nil.
func (f *Folder) Explain(err error) error {
	if err == nil {
		return nil
	}
	return &RequestError{f.withAdvice(err)}
}

func (f *Folder) withAdvice(err error) error {
	if !slices.Contains([]string{minio.AccessDenied, "InvalidAccessKeyId", "SignatureDoesNotMatch"}, codeOf(err)) {
		return err
	}

	if failure := f.role.failure.Load(); failure != nil && *failure != nil {
		return fmt.Errorf("%w (there are no credentials: AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY aren't set, "+
			"and no role could be assumed: %v)", err, *failure)
	}
	return fmt.Errorf("%w (check AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY and their permissions; "+
		"a bucket policy must not demand an encryption header)", err)
}
