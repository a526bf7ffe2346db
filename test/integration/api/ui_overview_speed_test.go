package api

import (
	"bytes"
	"fmt"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/hashicorp/raft"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"

	"pier/fsm"
	"pier/internal/oci"
	"pier/test/kit/apitest"
	"pier/test/kit/image"
)

const (
	benchmarkRepositories = 1000
	imagesPerRepository   = 150
	reportsPerRepository  = 5
	findingsPerReport     = 100
	maxCPUPerLoad         = 200 * time.Millisecond
)

// BenchmarkOverviewPages measures the CPU time of the home and Security pages after their first load. The registry has
// 150,000 images, of which 5,000 have a report of their own. The user alice may pull a tenth of them. An image is
// pushed before each load, and the time includes that push, the client, and all background work.
func BenchmarkOverviewPages(b *testing.B) {
	f := apitest.WithPages(b, 1, nil)
	n := f.Nodes[0]
	for i := range benchmarkRepositories {
		fillRepository(f, fmt.Sprintf("team%d/app%d", i%10, i))
	}

	f.User("root", "admin:**")
	f.User("alice", "pull:team0/**")
	root := logIn(f, n, "root")

	before := usedCPU(b)
	for counting := true; counting; {
		counting = bytes.Contains(f.See(n, "/-/security", 200, root).Content, []byte("Still counting"))
	}
	firstCount := usedCPU(b) - before

	f.See(n, "/-/security", 200, root, "may pull: 150,000.", "Critical <span>5,000<")
	f.See(n, "/-/security", 200, logIn(f, n, "alice"), "may pull: 15,000.", "Critical <span>500<")

	pages := []struct{ name, path string }{
		{"home", "/"},
		{"critical", "/-/security"},
		{"unscanned", "/-/security?tab=unscanned"},
		{"unsigned", "/-/security?tab=unsigned"},
		{"vulnerability", "/-/vulnerability?id=CVE-2026-1000"},
	}
	for _, user := range []string{"root", "alice"} {
		session := logIn(f, n, user)
		for _, page := range pages {
			b.Run(user+"/"+page.name, func(b *testing.B) {
				measureLoads(b, f, page.path, session)
				b.ReportMetric(firstCount.Seconds(), "first-count-cpu-s")
			})
		}
	}
}

// measureLoads loads a page repeatedly, each time after a push, and checks the CPU time per load.
func measureLoads(b *testing.B, f *apitest.Fixture, path, session string) {
	n := f.Nodes[0]
	f.See(n, path, 200, session)

	before := usedCPU(b)
	for b.Loop() {
		f.Propose(putCommand("team0/app0", annotatedImage(fmt.Sprint("push ", n.State.AppliedIndex())), "latest"))
		f.See(n, path, 200, session)
	}

	perLoad := (usedCPU(b) - before) / time.Duration(b.N)
	b.ReportMetric(perLoad.Seconds(), "cpu-s/op")
	if perLoad > maxCPUPerLoad {
		b.Errorf("a load takes %v of CPU time, want at most %v", perLoad, maxCPUPerLoad)
	}
}

// usedCPU returns the CPU time that this process has used so far.
func usedCPU(b *testing.B) time.Duration {
	var usage syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &usage); err != nil {
		b.Fatal(err)
	}
	return time.Duration(usage.Utime.Nano() + usage.Stime.Nano())
}

// fillRepository applies the manifests of a repository in one batch, which is much faster than pushing them.
func fillRepository(f *apitest.Fixture, repo string) {
	n := f.Nodes[0]
	f.PushBlob(n, repo, []byte("{}"))

	var commands []fsm.Command
	for i := range imagesPerRepository {
		tag := strconv.Itoa(i)
		subject := annotatedImage(tag)
		commands = append(commands, putCommand(repo, subject, oci.Tag(tag)))
		if i < imagesPerRepository-reportsPerRepository {
			continue
		}

		scan := largeScan(repo + ":" + tag)
		f.PushBlob(n, repo, scan)
		commands = append(commands, putCommand(repo, image.Manifest{
			ArtifactType: cycloneDX,
			Config:       image.Describe(v1.MediaTypeEmptyJSON, []byte("{}")),
			Layers:       []v1.Descriptor{image.Describe(cycloneDX, scan)},
			Subject:      &subject.Descriptor,
		}.Build()))
	}

	var logs []*raft.Log
	for _, command := range commands {
		data, err := fsm.Encode(fsm.CommandID{}, command)
		f.Must(data, err)
		logs = append(logs, &raft.Log{Index: n.Log.NextIndex(), Term: 1, Type: raft.LogCommand, Data: data})
	}
	n.State.ApplyBatch(logs)
	f.Must(nil, n.State.Commit())
}

// annotatedImage returns an image manifest that an annotation makes unique.
func annotatedImage(note string) image.Blob {
	return image.Manifest{Config: image.Describe(imageConfig, []byte("{}")), Annotations: image.Note(note)}.Build()
}

func putCommand(repo string, manifest image.Blob, tags ...oci.Tag) fsm.Command {
	return fsm.PutManifest{
		Repo: oci.Repo(repo), Digest: manifest.Digest, MediaType: manifest.MediaType, Body: manifest.Body, Tags: tags,
	}
}

// largeScan returns a report that differs for each name, so that the reports don't all fit in the cache.
func largeScan(name string) []byte {
	severities := []string{"critical", "high", "medium", "low"}

	findings := make([]string, findingsPerReport)
	for i := range findings {
		findings[i] = fmt.Sprintf(`{"id":"CVE-2026-%d","ratings":[{"severity":%q}],"affects":[{"ref":"p"}]}`,
			1000+i, severities[i%len(severities)])
	}

	return fmt.Appendf(nil, `{"bomFormat":"CycloneDX","components":[{"bom-ref":"p","name":%q,"version":"1"}],
		"vulnerabilities":[%s]}`, name, strings.Join(findings, ","))
}
