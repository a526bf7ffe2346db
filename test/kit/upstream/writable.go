package upstream

import (
	"bytes"
	"io"
	"log"
	"net/http"

	"github.com/google/go-containerregistry/pkg/registry"
)

// NewWritable returns go-containerregistry's in-memory registry, as a destination for pushes. It has no referrers API.
func NewWritable() http.Handler {
	inner := registry.New(registry.Logger(log.New(io.Discard, "", 0)))

	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		// The registry holds a mutex while it reads a body, so a slow upload would stop the fake clock.
		body, _ := io.ReadAll(r.Body)
		r.Body = io.NopCloser(bytes.NewReader(body))

		inner.ServeHTTP(w, r)
	})
}
