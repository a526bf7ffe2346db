package remote

import (
	"bytes"
	"encoding/pem"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/opencontainers/go-digest"

	"pier/internal/egress"
	"pier/internal/model"
)

func TestUploadNeverLeavesTLS(t *testing.T) {
	plain := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		t.Errorf("the server without TLS got %s %s, want no request", r.Method, r.URL)
	}))
	defer plain.Close()

	secure := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch r.Method + " " + r.URL.Path {
		case "POST /v2/location/blobs/uploads/":
			w.Header().Set("Location", plain.URL)
			w.WriteHeader(http.StatusAccepted)
		case "POST /v2/redirect/blobs/uploads/":
			w.Header().Set("Location", "/upload")
			w.WriteHeader(http.StatusAccepted)
		case "PUT /upload":
			http.Redirect(w, r, plain.URL, http.StatusTemporaryRedirect)
		}
	}))
	defer secure.Close()

	ca := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: secure.Certificate().Raw})
	client := New(Config{Name: "cloud", URL: secure.URL, CA: string(ca), Network: egress.Loopback, Timeout: LongTimeout},
		&Health{})
	defer client.CloseIdleConnections()

	layer := []byte("a private layer")
	blob := model.Blob{Digest: digest.FromBytes(layer), Size: int64(len(layer))}
	open := func() (io.ReadCloser, error) { return io.NopCloser(bytes.NewReader(layer)), nil }

	for _, repo := range []string{"location", "redirect"} {
		err := NewPusher(client).PushBlob(t.Context(), repo, blob, open)
		if err == nil || !strings.Contains(err.Error(), "without TLS") {
			t.Errorf("the upload to %s returned %v, want a refusal to go on without TLS", repo, err)
		}
	}
}
