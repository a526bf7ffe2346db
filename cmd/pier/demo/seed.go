package demo

import (
	"bytes"
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"io"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/api/client"
	"pier/internal/model"
)

// seeder adds the examples to a cluster.
type seeder struct {
	operator *client.Client
	// url is the URL of a node, and services is the URL that Demo.Run serves.
	url, services string
	password      string

	// robots has a client for each robot, so that the pages show who has pushed, scanned and pulled.
	robots map[string]*client.Client
	key    *ecdsa.PrivateKey
	inUse  []string
}

func (s *seeder) seed(ctx context.Context) error {
	for _, step := range []func(context.Context) error{s.connectServices, s.addAccounts, s.addSigner} {
		if err := step(ctx); err != nil {
			return err
		}
	}

	for _, repo := range repositories {
		if err := s.addRepository(ctx, repo); err != nil {
			return fmt.Errorf("%s: %w", repo.path(), err)
		}
	}

	for _, policy := range policies {
		if err := client.SetPolicy.Run(ctx, s.operator, policy); err != nil {
			return err
		}
	}

	return client.SetInUse.Run(ctx, s.robots[production], client.InUseRequest{Images: s.inUse})
}

func (s *seeder) addAccounts(ctx context.Context) error {
	for _, user := range users {
		user.Password = s.password
		if err := client.AddUser.Run(ctx, s.operator, user); err != nil {
			return err
		}
	}

	for _, grant := range grants {
		if err := client.AddGrant.Run(ctx, s.operator, grant); err != nil {
			return err
		}
	}

	for _, robot := range robots {
		added, err := client.AddRobot.Do(ctx, s.operator, robot)
		if err != nil {
			return err
		}

		login := client.Login{Robot: robot.Name, Token: added.Secret}
		s.robots[robot.Name] = client.New(client.Options{Server: s.url, Login: login})
	}
	return nil
}

func (s *seeder) addSigner(ctx context.Context) error {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return err
	}
	s.key = key

	der, err := x509.MarshalPKIXPublicKey(key.Public())
	if err != nil {
		return err
	}

	public := pem.EncodeToMemory(&pem.Block{Type: "PUBLIC KEY", Bytes: der})
	return client.AddSigner.Run(ctx, s.operator, client.Signer{Name: signer, Keys: []string{string(public)}})
}

func (s *seeder) addRepository(ctx context.Context, repo repository) error {
	tagged := map[string]digest.Digest{}

	for _, r := range repo.releases {
		image, err := s.addRelease(ctx, repo, r, tagged)
		if err != nil {
			return err
		}

		if r.inUse {
			s.inUse = append(s.inUse, repo.path()+":"+r.tags[0])
			if err := s.pull(ctx, repo.path(), image, r.tags); err != nil {
				return err
			}
		}

		if err := s.attach(ctx, repo, r, image); err != nil {
			return err
		}

		if r.deleted {
			deletion := client.DeleteRequest{Repository: repo.path(), Tags: []client.TagAt{{Tag: r.tags[0]}}}
			if err := client.DeleteImages.Run(ctx, s.operator, deletion); err != nil {
				return err
			}
		}
	}

	texts := client.RepositoryChange{
		Repository:  repo.path(),
		Description: new(repo.description()),
		Readme:      new(repo.readme()),
	}
	return client.SetRepository.Run(ctx, s.operator, texts)
}

// addRelease pushes a release, or pulls it through the cache. tagged tracks where the repository's tags point.
func (s *seeder) addRelease(
	ctx context.Context, repo repository, r release, tagged map[string]digest.Digest,
) (artifact, error) {
	if repo.isMirrored() {
		image := mirroredImage(repo, r)
		return image, s.pull(ctx, repo.path(), image, r.tags)
	}

	created := time.Now().UTC().AddDate(0, 0, -r.daysAgo)
	image := repo.build(r.tags[0], created)

	var pushes []model.ManifestPush
	for _, tag := range r.tags {
		pushes = append(pushes, model.ManifestPush{Tag: tag, Pushed: created, Replaces: tagged[tag]})
		tagged[tag] = image.Digest
	}
	return image, s.push(ctx, repo, image, pushes...)
}

// attach adds a release's signature, VEX statement and reports.
func (s *seeder) attach(ctx context.Context, repo repository, r release, image artifact) error {
	if r.signed {
		signature, err := newSignature(s.key, repo.path(), image)
		if err != nil {
			return err
		}

		tag := "sha256-" + image.Digest.Encoded() + ".sig"
		if err := s.push(ctx, repo, signature, model.ManifestPush{Tag: tag}); err != nil {
			return err
		}
	}

	if r.dismissed != "" {
		if err := s.push(ctx, repo, newVEX(repo.path(), image, r.dismissed), model.ManifestPush{}); err != nil {
			return err
		}
	}

	if r.unscanned {
		return nil
	}

	report := newReport(r.findings)
	result := client.ScanResult{Tool: scanTool, Role: model.ScanReport, MediaType: report.MediaType, Document: report.body}
	for _, platform := range image.images() {
		target := client.ScanTarget{
			Repository: repo.path(),
			Digest:     platform.Digest.String(),
			MediaType:  platform.MediaType,
			Size:       platform.Size,
		}
		if _, err := s.robots[scanner].AttachScanResult(ctx, target, result); err != nil {
			return err
		}
	}
	return nil
}

// push uploads what an artifact references as the team's robot, and then its manifest once for each of pushes.
func (s *seeder) push(ctx context.Context, repo repository, a artifact, pushes ...model.ManifestPush) error {
	robot := s.robots[robotOf(repo.namespace)]

	for _, platform := range a.platforms {
		if err := s.push(ctx, repo, platform, model.ManifestPush{}); err != nil {
			return err
		}
	}

	for _, blob := range a.blobs {
		open := func() (io.ReadCloser, error) { return io.NopCloser(bytes.NewReader(blob.body)), nil }
		if err := robot.PushBlob(ctx, repo.path(), model.Blob{Digest: blob.Digest, Size: blob.Size}, open); err != nil {
			return err
		}
	}

	for _, push := range pushes {
		push.MediaType = a.MediaType
		push.Digest = a.Digest
		push.Body = a.body
		if err := robot.PushManifest(ctx, repo.path(), push); err != nil {
			return err
		}
	}
	return nil
}

// pull pulls an image by each of its tags, as the production robot.
func (s *seeder) pull(ctx context.Context, repo string, image artifact, tags []string) error {
	robot := s.robots[production]

	for _, tag := range tags {
		if _, _, err := robot.PullTag(ctx, repo, tag); err != nil {
			return err
		}
	}

	for _, blob := range image.blobs {
		body, _, err := robot.PullBlob(ctx, repo, blob.Digest)
		if err != nil {
			return err
		}

		_, err = io.Copy(io.Discard, body)
		_ = body.Close()
		if err != nil {
			return err
		}
	}
	return nil
}
