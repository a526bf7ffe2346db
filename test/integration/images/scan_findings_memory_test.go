package images_test

import (
	"bytes"
	"context"
	"fmt"
	"runtime/debug"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"

	v1 "github.com/opencontainers/image-spec/specs-go/v1"

	"pier/images"
	"pier/images/propose"
	"pier/test/kit/image"
)

// pausingContext stops each push inside the comparison of its report, until resume is closed.
type pausingContext struct {
	context.Context
	paused atomic.Int32
	resume chan struct{}
}

func (c *pausingContext) Value(key any) any {
	if bytes.Contains(debug.Stack(), []byte("report.(*Reader).Compare")) {
		c.paused.Add(1)
		<-c.resume
	}
	return c.Context.Value(key)
}

// reportPush uploads a unique report about an image in "app", and returns a function that pushes its manifest.
func (r registry) reportPush(subject v1.Descriptor) func(context.Context, propose.Caller) {
	config := image.RandomConfig()
	report := image.NewBlob(grypeType, reportWith("CVE-2026-1:Critical"))
	for _, blob := range []image.Blob{config, report} {
		r.PushBlob(r.Nodes[0], "app", blob.Body)
	}

	manifest := image.Manifest{
		ArtifactType: grypeType, Config: config.Descriptor, Layers: image.Descriptors(report), Subject: &subject,
	}.Build()

	return func(ctx context.Context, caller propose.Caller) {
		ref := images.Reference{Repo: "app", Digest: manifest.Digest}
		if _, err := r.all.Manifests.Put(ctx, caller, ref, images.Push{Body: manifest.Body}); err != nil {
			r.Errorf("the push of a report by %s = %v, want success", caller.Name, err)
		}
	}
}

// Each comparison inspects all attachments of an image, so one client's flood of reports could keep a node busy.
func TestOneClientComparesOnlyFourReportsAtATime(t *testing.T) {
	withRegistry(t, func(ctx context.Context, r registry) {
		subject := r.Describe("app", r.push("1"))

		pausing := &pausingContext{Context: ctx, resume: make(chan struct{})}

		var pushes sync.WaitGroup
		for range 10 {
			push := r.reportPush(subject)
			pushes.Go(func() { push(pausing, propose.Internal("a flood")) })
		}

		synctest.Wait()
		if got := pausing.paused.Load(); got != 4 {
			r.Errorf("%d of one client's 10 reports are being compared, want 4", got)
		}

		r.reportPush(subject)(ctx, propose.Internal("another client"))
		close(pausing.resume)
		pushes.Wait()
	})
}

func TestComparisonsOfAllClientsFollowTheMemory(t *testing.T) {
	withRegistry(t, func(ctx context.Context, r registry) {
		r.Nodes[0].Config.Resources.Memory = 160 << 20
		r.Nodes[0].Renew()
		r.all = r.Nodes[0].Images

		subject := r.Describe("app", r.push("1"))
		pausing := &pausingContext{Context: ctx, resume: make(chan struct{})}

		var pushes sync.WaitGroup
		for i := range 20 {
			push := r.reportPush(subject)
			pushes.Go(func() { push(pausing, propose.Internal(fmt.Sprint("client ", i))) })
		}

		synctest.Wait()
		if got := pausing.paused.Load(); got != 10 {
			r.Errorf("the reports of %d of 20 clients are being compared, want 10", got)
		}

		close(pausing.resume)
		pushes.Wait()
	})
}
