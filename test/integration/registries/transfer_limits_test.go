package registries

import (
	"fmt"
	"net/http"
	"sync/atomic"
	"testing"

	"pier/images/transfer"
	"pier/test/kit/tier"
	"pier/test/kit/upstream"
)

// attempt runs one import or sync run, which may end early.
func (m *migration) attempt(tags string) (transfer.Result, error) {
	if m.bySync {
		return m.sync(tags)
	}
	return m.importWith(selecting("", "app:"+tags))
}

func (m *migration) importWith(o transfer.Options) (transfer.Result, error) {
	source, err := transfer.Open(m.T.Context(), m.url, transfer.OpenOptions{Dial: m.DialContext})
	m.Must(err)
	defer func() { m.Must(source.Close()) }()

	return transfer.Import(m.T.Context(), source, m.Nodes[0].Control(), transfer.ImportOptions{Options: o})
}

func TestTransferKeepsItsProgressUnderARateLimit(t *testing.T) {
	tier.Full(t)

	withImportAndSync(t, func(m *migration) {
		images := make(map[string]object)
		for i := range 10 {
			tag := fmt.Sprint(i)
			images[tag] = m.publish(tag, index(imageOfYear(2020), imageOfYear(2020, layer())))
		}

		var allowance atomic.Int64
		m.hub.Fail(upstream.Only(func(w http.ResponseWriter, r *http.Request, next http.Handler) {
			if allowance.Add(-1) < 0 {
				w.WriteHeader(http.StatusTooManyRequests)
				return
			}
			next.ServeHTTP(w, r)
		}, "GET", "/manifests/"))

		// There are 21 manifests, and the rate limit allows 17 requests in the first run and 12 in the second. The second
		// run can finish only if it keeps the progress of the first.
		allowance.Store(17)
		result, err := m.attempt("*")
		wantError(m.T, err, "429")
		wantFailures(m.T, result, "app has postponed")

		allowance.Store(12)
		m.run("*")
		m.wantImages("app", images)

		allowance.Store(0)
		m.run("*")
	})
}
