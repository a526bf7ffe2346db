package api

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"testing"
	"time"

	"pier/api/backup"
	"pier/api/client"
	"pier/cmd/pier/config"
	"pier/fsm"
	"pier/internal/oci"
	"pier/test/kit/cosign"
	"pier/test/kit/faultnet"
	"pier/test/kit/harness"
	"pier/test/kit/ociclient"
	"pier/test/kit/upstream"
)

const (
	// hubName is the name of the upstream. It has to be Docker Hub, which is what the mirror port serves.
	hubName   = "docker.io"
	freshness = time.Second

	tag       = "v1"
	layerSize = 2000
)

// site is what the trials of one row share: a node with access control, a registry to mirror, and a backup.
type site struct {
	*harness.Cluster
	node *harness.Node
	// operator and owner prepare the trials, through the admin API and the registry API.
	operator *client.Client
	owner    *harness.Client

	toMainPort   *http.Client
	toMirrorPort *http.Client

	hub    upstream.Registry
	hubURL string

	backup      *backup.Target
	backupPoint backup.Point
	backedUp    harness.Image

	trials int
}

func startSite(t *testing.T) *site {
	network := faultnet.New()
	mirrorAddress := network.Address()
	var mainAddress string

	c := harness.StartWith(t, 1, harness.Options{Net: network, Configure: func(_ *harness.Node, cfg *config.Config) {
		mainAddress = cfg.Listen
		cfg.MirrorListen = mirrorAddress
	}})

	s := &site{Cluster: c, node: c.Nodes[0], operator: c.Nodes[0].Control()}
	s.toMainPort = s.clientFor(mainAddress)
	s.toMirrorPort = s.clientFor(mirrorAddress)
	s.startHub()
	s.makeBackup()

	vendor := client.Signer{Name: "vendor", Keys: []string{cosign.NewKey().Public()}}
	s.Must(client.AddSigner.Run(t.Context(), s.operator, vendor))
	s.Must(client.AddUser.Run(t.Context(), s.operator, client.UserRequest{Name: "root", Password: "a long password"}))
	s.owner = s.node.As(ociclient.Basic("owner", s.addRobot("owner", "**")))

	return s
}

// clientFor returns an HTTP client that sends all requests to one address, and follows no redirects.
func (s *site) clientFor(address string) *http.Client {
	dial := func(ctx context.Context, network, _ string) (net.Conn, error) {
		return s.DialContext(ctx, network, address)
	}

	httpClient := &http.Client{
		Transport:     &http.Transport{DialContext: dial},
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}
	s.T.Cleanup(httpClient.CloseIdleConnections)
	return httpClient
}

func (s *site) startHub() {
	listener, err := s.Net.Of("hub").Listen(s.Net.Address())
	s.Must(err)
	s.hubURL = "http://" + listener.Addr().String()

	server := &http.Server{Handler: &s.hub}
	go func() { _ = server.Serve(listener) }()
	s.T.Cleanup(func() { _ = server.Close() })
}

func (s *site) makeBackup() {
	s.backedUp = harness.NewImage("saved/app", tag, layerSize)
	s.Must(s.node.Push(s.backedUp))

	var err error
	s.backup, err = backup.Open(s.T.TempDir(), backup.Options{})
	s.Must(err)

	s.backupPoint, err = s.backup.Run(s.T.Context(), s.operator, noProgress)
	s.Must(err)
}

func noProgress(int64, int64) {}

// addRobot adds a robot that may pull, push and delete in the given repositories, and returns its secret.
func (s *site) addRobot(name string, patterns ...string) string {
	request := client.RobotRequest{Name: name}
	for _, pattern := range patterns {
		for _, right := range []string{"pull", "push", "delete"} {
			request.Grants = append(request.Grants, client.Grant{Right: right, Pattern: pattern})
		}
	}

	robot, err := client.AddRobot.Do(s.T.Context(), s.operator, request)
	s.Must(err)
	return robot.Secret
}

// trial is one run of a test case, with its own user, repositories and images.
type trial struct {
	*site
	label string

	// repo is the repository to which the rule applies, and other is a repository without rules.
	repo  string
	other string
	// remote is the name of repo at the upstream, and requested is its name in the user's registry requests.
	remote      string
	requested   string
	hasUpstream bool

	// image is what the action tries to get or to store, and old is the image that came before it.
	image harness.Image
	old   harness.Image

	// The user is a robot, because checking a password takes much more CPU time.
	login    client.Login
	registry *harness.Client
	api      *client.Client

	// before is the repositories' content before the action, which a refused action must not change. received holds all
	// responses to the action.
	before   snapshot
	received []byte
}

func (s *site) newTrial(label string) *trial {
	s.trials++
	name := fmt.Sprint("trial", s.trials)
	repo := name + "/app"
	other := name + "/other"
	login := client.Login{Robot: name, Token: s.addRobot(name, repo, other, hubName+"/"+repo)}

	return &trial{
		site:      s,
		label:     label,
		repo:      repo,
		other:     other,
		remote:    repo,
		requested: repo,
		image:     harness.NewImage(repo, tag, layerSize),
		old:       harness.NewImage(repo, tag, layerSize),
		login:     login,
		registry:  s.node.As(ociclient.Basic(login.Robot, login.Token)),
		api:       client.New(client.Options{Server: s.node.URL(), Login: login, Dial: s.DialContext}),
	}
}

func (tr *trial) errorf(format string, args ...any) {
	tr.T.Helper()
	tr.T.Errorf("case %s: %s", tr.label, fmt.Sprintf(format, args...))
}

// must ends the test of the current rule if a set-up step fails.
func (tr *trial) must(err error) {
	tr.T.Helper()
	if err != nil {
		tr.T.Fatalf("%s: a set-up step failed: %v", tr.label, err)
	}
}

// layer returns the bytes of the image's only layer.
func (tr *trial) layer() []byte {
	for _, blob := range tr.image.Blobs {
		if len(blob) == layerSize {
			return blob
		}
	}
	return nil
}

// snapshot describes the tags and the amount of content in a trial's repositories.
type snapshot struct{ tags, sizes []string }

func (tr *trial) snapshot() snapshot {
	var result snapshot
	state := tr.node.State()

	for _, repo := range []oci.Repo{oci.Repo(tr.repo), oci.Repo(tr.other)} {
		info, err := state.RepoInfo(repo)
		if errors.Is(err, fsm.ErrNameUnknown) {
			continue
		}
		tr.must(err)

		result.sizes = append(result.sizes, fmt.Sprintf("%s: %d manifests, %d bytes", repo, info.Manifests, info.Bytes))
		tr.must(state.EachTag(repo, func(t fsm.TagAt) {
			result.tags = append(result.tags, fmt.Sprintf("%s:%s@%s", repo, t.Tag, t.Digest))
		}))
	}
	return result
}

// withRepoAndTag returns a copy of an image with another repository and tag.
func withRepoAndTag(img harness.Image, repo, reference string) harness.Image {
	img.Repo = repo
	img.Tag = reference
	return img
}
