//go:build e2e

package s3

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"filippo.io/age"

	"pier/test/kit/harness"
	"pier/test/kit/process"
	"pier/test/kit/wait"
)

const layersURL = "s3://" + bucket + "/pier"

// site is a cluster of real processes that keeps its layers in Ceph.
type site struct {
	*ceph
	// prefix begins every object key, in tests that share a bucket.
	prefix string
	nodes  []*process.Node
	// images holds every image whose push was acknowledged.
	images []harness.Image
}

func TestCephLayersSurviveNodeLoss(t *testing.T) {
	s := &site{ceph: startCeph(t)}
	t.Setenv("AWS_ENDPOINT_URL_S3", "https://"+s.httpsAddress)

	key, err := age.GenerateX25519Identity()
	s.must(err)
	s.writeFile("pier.key", key.String())

	s.usePolicyOfGuide()
	s.startNodes(3)

	// One layer is empty, one fits into a single request, and one needs a multipart upload.
	s.push(0, 1000, 33<<20)
	s.pier("storage", "bucket", "set", layersURL, "--encrypt-to", key.Recipient().String())
	s.pier("storage", "bucket", "sync")

	s.loseNodeWhileCephHangs()
	s.loseAllNodes()

	s.pier("storage", "bucket", "set", layersURL, "--redirect=http://"+s.httpAddress)
	s.pullAll()

	s.pier("storage", "bucket", "rm", "--yes")
	s.must(s.gateway.Signal(syscall.SIGSTOP))
	s.pullAll()
}

// usePolicyOfGuide switches to a user who has only the permissions that the manual asks for.
func (s *site) usePolicyOfGuide() {
	guide, err := os.ReadFile("../../../docs/guides/bucket.md")
	s.must(err)

	_, policy, _ := strings.Cut(string(guide), "```json")
	policy, _, _ = strings.Cut(policy, "```")
	policy = strings.ReplaceAll(policy, ":::images", ":::"+bucket)
	policy = strings.ReplaceAll(policy, `"Effect"`, `"Principal": {"AWS": ["arn:aws:iam:::user/nodes"]}, "Effect"`)

	s.run("radosgw-admin", "user", "create", "--uid", "nodes", "--display-name", "Nodes",
		"--access-key", "nodes", "--secret", secretKey)
	s.must(s.owner.SetBucketPolicy(s.t.Context(), bucket, policy))
	s.t.Setenv("AWS_ACCESS_KEY_ID", "nodes")
}

func (s *site) loseNodeWhileCephHangs() {
	s.must(s.gateway.Signal(syscall.SIGSTOP))
	s.push(2 << 20)

	s.destroy(s.nodes[0])
	s.nodes = s.nodes[1:]

	s.push(2 << 20)
	s.pullAll()
	s.must(s.gateway.Signal(syscall.SIGCONT))
}

func (s *site) loseAllNodes() {
	s.pier("storage", "bucket", "sync")
	for _, node := range s.nodes {
		s.destroy(node)
	}

	s.t.Setenv("PIER_CLUSTER_SECRET_FILE", filepath.Join(s.nodes[0].DataDir, "..", "cluster.secret"))
	s.startNodes(1)
	node := s.nodes[0]
	s.destroy(node)
	s.pier("backup", "restore", layersURL+"/snapshots", "--identity", s.path("pier.key"))

	if copied, _ := filepath.Glob(filepath.Join(node.DataDir, "blobs", "*", "*", "*")); len(copied) > 0 {
		s.t.Errorf("the restore copied the blobs %q to the disk, want them to stay only in the bucket", copied)
	}

	s.must(node.Start())
	s.must(node.WaitReady(s.t.Context()))
	s.pullAll()

	if output := s.pier("storage", "bucket", "resume", "--yes"); strings.Contains(output, "incomplete") {
		s.t.Error("pier storage bucket resume reports incomplete images after the restore, want none")
	}
}

func (s *site) startNodes(count int, hosts ...process.Host) {
	binary, err := process.Build(s.t.Context(), s.dir)
	s.must(err)

	config := process.Config{Binary: binary, Dir: s.t.TempDir(), Nodes: count, Hosts: hosts}
	s.nodes = process.StartForTest(s.t, config).Nodes
}

func (s *site) destroy(node *process.Node) {
	s.must(node.Kill())
	s.must(os.RemoveAll(node.DataDir))
}

func (s *site) pier(args ...string) string {
	s.t.Helper()

	output, err := s.nodes[0].Pier(s.t.Context(), args...)
	s.t.Logf("pier %s\n%s", strings.Join(args, " "), output)
	s.must(err)
	return output
}

func clientOf(node *process.Node) *harness.Client {
	url := func() string { return node.URL }
	return &harness.Client{Name: node.Name, BaseURL: url, HTTP: http.DefaultClient}
}

// push pushes an image with layers of the given sizes. It retries, because the nodes may be electing a leader.
func (s *site) push(sizes ...int) {
	image := harness.NewImage("team/app", fmt.Sprint(len(s.images)), sizes...)
	wait.Until(s.t, stepTimeout, "a push succeeds", func() error { return clientOf(s.nodes[0]).Push(image) })
	s.images = append(s.images, image)
}

func (s *site) pullAll() {
	s.t.Helper()

	for _, node := range s.nodes {
		for _, image := range s.images {
			s.must(clientOf(node).Pull(image))
		}
	}
}
