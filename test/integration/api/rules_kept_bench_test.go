package api

import (
	"context"
	"fmt"
	"log/slog"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"

	"pier/api/client"
	"pier/fsm"
	"pier/images"
	"pier/internal/oci"
	"pier/test/kit/apitest"
	"pier/test/kit/cosign"
	"pier/test/kit/image"
)

const (
	pushesPerHour = 10
	hoursPerTurn  = 5
)

// BenchmarkKeptImages compares a repository that keeps 1,500 replaced and signed images with one that keeps 150,000.
// In each hour, ten pushes replace an image. The goal for each ratio is at most 2 (P14). An hour that removes something
// is the exception, because it first checks the whole state file. Run the benchmark with TMPDIR=/dev/shm.
func BenchmarkKeptImages(b *testing.B) {
	registries := []*keptRegistry{newKeptRegistry(b, 1_500), newKeptRegistry(b, 150_000)}

	compare := func(name string, measure func(*keptRegistry) []time.Duration) {
		b.Run(name, func(b *testing.B) {
			var times [2][]time.Duration
			for b.Loop() {
				for i, r := range registries {
					times[i] = append(times[i], measure(r)...)
				}
			}

			small, large := medianMicroseconds(times[0]), medianMicroseconds(times[1])
			b.ReportMetric(0, "ns/op")
			b.ReportMetric(small, "1500-µs")
			b.ReportMetric(large, "150000-µs")
			b.ReportMetric(large/small, "ratio")
		})
	}

	compare("untagged-tab", (*keptRegistry).timeTab)
	compare("cleanup", (*keptRegistry).timeCleanups)

	for _, r := range registries {
		r.setPolicy(client.Policy{Pattern: "**", KeepUntagged: "10y"})
	}
	compare("cleanup-with-limit", (*keptRegistry).timeCleanups)

	for _, r := range registries {
		r.deletesTags = true
	}
	compare("cleanup-with-removals", (*keptRegistry).timeCleanups)
}

// keptRegistry has images that differ in one layer, which is only in the state.
type keptRegistry struct {
	*pipeline
	config      v1.Descriptor
	session     string // the cookie of an administrator
	pushes      int
	deletesTags bool // whether one tag is deleted in each hour
}

func newKeptRegistry(b *testing.B, count int) *keptRegistry {
	r := &keptRegistry{pipeline: newRegistry(b, cosign.NewKey())}
	r.skipNetwork()
	r.setPolicy(client.Policy{Pattern: "**", Undo: "1h"})

	first := apitest.Runnable("latest")
	r.PushArtifact(appRepo, first, r.As("ci"))
	r.config = first.Manifest.Config

	for range count {
		r.replace("latest")
	}

	// After a day, the leases that these pushes have granted are over.
	r.skipHours(25)
	r.timeCleanups()

	login := url.Values{"name": {"root"}, "password": {"root's-password"}}
	response := r.Do("POST", "/-/login", []byte(login.Encode()), "Content-Type: application/x-www-form-urlencoded")
	r.session, _, _ = strings.Cut(response.Header.Get("Set-Cookie"), ";")
	return r
}

func (r *keptRegistry) replace(tag oci.Tag) {
	r.pushes++
	layer := v1.Descriptor{MediaType: v1.MediaTypeImageLayerGzip, Digest: digest.FromString(fmt.Sprint(r.pushes)), Size: 1}
	r.Propose(fsm.LinkBlob{Repo: appRepo, Digest: layer.Digest, Size: 1})

	manifest := image.Manifest{Config: r.config, Layers: []v1.Descriptor{layer}}.Build()
	r.Propose(fsm.PutManifest{Repo: appRepo, Digest: manifest.Digest, Body: manifest.Body, Tags: []oci.Tag{tag}})

	signature := image.Manifest{Config: r.config, Layers: []v1.Descriptor{layer}, Subject: &manifest.Descriptor}.Build()
	r.Propose(fsm.PutManifest{Repo: appRepo, Digest: signature.Digest, Body: signature.Body})
}

// timeTab measures the first page of the Untagged tab right after a push, which outdates any cache of the repository.
func (r *keptRegistry) timeTab() []time.Duration {
	r.replace("latest")

	began := time.Now()
	page := r.Do("GET", "/"+appRepo+"?tab=untagged", nil, "Cookie: "+r.session)
	elapsed := time.Since(began)

	r.Seen(page, 200, "Former tag", "latest")
	return []time.Duration{elapsed}
}

// timeCleanups runs the leader's cleanup with hours so short that one follows the other, and measures each.
func (r *keptRegistry) timeCleanups() []time.Duration {
	ctx, stop := context.WithCancel(r.Context())
	defer stop()

	log := &hourlyLog{Log: r.node.Log, fixture: r.Fixture, registry: r, stop: stop}
	config := images.Config{
		State:  r.node.State.State,
		Blobs:  r.node.Blobs(),
		Log:    log,
		Logger: slog.New(slog.DiscardHandler),
		Hour:   time.Microsecond,
	}

	r.Must(nil, images.New(config).Run(ctx))
	return log.times
}

// hourlyLog does the clients' work between two cleanups. Each cleanup begins by asking whether its node leads.
type hourlyLog struct {
	leaderLog
	registry *keptRegistry
	stop     func()

	hour  uint32
	began time.Time
	times []time.Duration
}

func (l *hourlyLog) Leading() bool {
	ended := time.Now()
	hour, err := l.registry.node.State.Hour()
	l.registry.Must(hour, err)

	if hour == l.hour {
		return true
	}
	if !l.began.IsZero() {
		l.times = append(l.times, ended.Sub(l.began))
	}
	if len(l.times) == hoursPerTurn {
		l.stop()
		return false
	}

	l.registry.workForAnHour()
	l.hour = hour
	l.began = time.Now()
	return true
}

func (r *keptRegistry) workForAnHour() {
	for range pushesPerHour {
		r.replace("latest")
	}

	if r.deletesTags {
		r.replace("brief")
		r.Propose(fsm.DeleteTags{Repo: appRepo, Tags: []fsm.TagAt{{Tag: "brief"}}})
	}
}
