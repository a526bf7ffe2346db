package main

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"github.com/minio/minio-go/v7"
	miniocredentials "github.com/minio/minio-go/v7/pkg/credentials"

	"pier/test/kit/process"
	"pier/test/kit/testca"
)

// This file runs the usual alternative to a Pier cluster: several instances of distribution that share a distributed
// MinIO. Each node has one instance and one MinIO server, which share the node's disk and network namespace. MinIO
// has one port for its peers and its clients, so the instance needs TLS even for the server on its own node.

const (
	minioBinary = "minio"
	minioPort   = "9000"
	minioBucket = "registry"
	minioRegion = "us-east-1"

	// minioDivisor reduces the work of each round, because the comparison with MinIO would otherwise take too long.
	minioDivisor = 2

	// minioSettleTimeout limits the wait for a MinIO server to become idle, which its background work may prevent.
	minioSettleTimeout = 5 * time.Second
)

// minioNote explains the tables of the comparison. On three drives, MinIO's default is two data blocks and one parity
// block.
const minioNote = `
The redirect columns are three instances of distribution on three MinIO nodes, and include MinIO's CPU
time and memory. With redirects on, clients download blobs straight from MinIO. MinIO's erasure coding
stores 1.5 times the size of a layer, so it needs half as much space as Pier's three replicas.`

// distributionOnMinIO returns three instances of distribution, each of which uses the MinIO server on its own node.
// They share a secret, so that an upload can continue on any of them. With redirects, clients download blobs from
// MinIO.
func (k keys) distributionOnMinIO(name string, redirects bool) program {
	storage := fmt.Sprintf(`redirect: {disable: %t},
		s3: {regionendpoint: 'https://$IP:%s', forcepathstyle: true, region: %s, bucket: %s,
			accesskey: %s, secretkey: $(cat "$KEYS/secret")}`,
		!redirects, minioPort, minioRegion, minioBucket, adminUser)

	p := k.distributionWithTokens()
	p.start = strings.Replace(p.start, "filesystem: {rootdirectory: data}", storage, 1)
	p.start = strings.Replace(p.start, "addr: $ADDR", `addr: $ADDR, secret: $(cat "$KEYS/secret")`, 1)
	p.start = `export AWS_CA_BUNDLE="$KEYS/ca"` + p.start

	p.name = name
	p.layout = threeNodes
	p.minioCA = k.ca
	return p
}

// startMinIO starts a MinIO server on each node, and waits until they have formed a cluster with a bucket. The servers
// are killed when ctx ends. When one of them ends, the result is sent to exited.
func (s *server) startMinIO(ctx context.Context, dir string, exited chan error) error {
	// A node's disk and network are complete once its registry responds.
	if err := s.waitUntil(ctx, s.checkListening, exited); err != nil {
		return err
	}

	certs := filepath.Join(dir, s.name+"-certs")
	if err := writeMinIOCertificate(certs, s.minioCA, s.members); err != nil {
		return err
	}

	secret, err := os.ReadFile(filepath.Join(dir, "secret"))
	if err != nil {
		return err
	}

	args := []string{minioBinary, "server", "--address", ":" + minioPort, "--certs-dir", certs}
	for i, m := range s.members {
		args = append(args, "https://"+m.minioAddress()+filepath.Join(s.mountPoint(dir, i), "data"))
	}

	env := append(os.Environ(),
		"SSL_CERT_FILE="+filepath.Join(dir, "ca"),
		"MINIO_ROOT_USER="+adminUser,
		"MINIO_ROOT_PASSWORD="+string(secret),
		"MINIO_UPDATE=off",
		"MINIO_BROWSER=off",
		// The scanner would add to MinIO's CPU time, and slow down whichever server is being measured.
		"MINIO_SCANNER_SPEED=slowest",
	)

	for i := range s.members {
		m := &s.members[i]
		enter := []string{"--target", fmt.Sprint(m.pid), "--mount", "--net"}
		cmd := exec.CommandContext(ctx, "nsenter", append(enter, args...)...)
		cmd.Env = env
		cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}

		if err := startLogged(cmd, s.mountPoint(dir, i)+"-minio.log", exited); err != nil {
			return fmt.Errorf("start MinIO for %s: %w", s.name, err)
		}
		m.minioPID = cmd.Process.Pid
	}

	if err := s.waitUntil(ctx, s.checkMinIO, exited); err != nil {
		return err
	}
	return s.createBucket(ctx, string(secret))
}

func (m member) minioAddress() string { return net.JoinHostPort(m.ip, minioPort) }

// writeMinIOCertificate writes a certificate and its key to dir, under the names that MinIO expects. The certificate is
// valid for the addresses of all members, and for the address that clientTLS expects.
func writeMinIOCertificate(dir string, ca *testca.Pair, members []member) error {
	addresses := []net.IP{net.IPv4(127, 0, 0, 1)}
	for _, m := range members {
		addresses = append(addresses, net.ParseIP(m.ip))
	}
	pair := ca.Sign(&x509.Certificate{IPAddresses: addresses, NotBefore: ca.NotBefore, NotAfter: ca.NotAfter})

	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	if err := os.WriteFile(filepath.Join(dir, "public.crt"), []byte(pair.PEM()), 0o600); err != nil {
		return err
	}
	return os.WriteFile(filepath.Join(dir, "private.key"), []byte(pair.KeyPEM()), 0o600)
}

// checkListening succeeds if the registry on each node asks for authentication.
func (s *server) checkListening(context.Context) error {
	for _, m := range s.members {
		if _, _, err := s.client().Want(http.StatusUnauthorized, http.MethodGet, m.url+"/v2/", nil); err != nil {
			return err
		}
	}
	return nil
}

// checkMinIO succeeds if each MinIO server reports that the others could accept writes without it. The plain health
// check would already succeed with one drive offline, and the first writes would then skip that drive.
func (s *server) checkMinIO(context.Context) error {
	for _, m := range s.members {
		url := "https://" + m.minioAddress() + "/minio/health/cluster?maintenance=true"
		if _, _, err := s.client().Want(http.StatusOK, http.MethodGet, url, nil); err != nil {
			return err
		}
	}
	return nil
}

func (s *server) createBucket(ctx context.Context, secret string) error {
	client, err := minio.New(s.members[0].minioAddress(), &minio.Options{
		Creds:     miniocredentials.NewStaticV4(adminUser, secret, ""),
		Secure:    true,
		Region:    minioRegion,
		Transport: s.http.Transport,
	})
	if err != nil {
		return err
	}

	if err := client.MakeBucket(ctx, minioBucket, minio.MakeBucketOptions{}); err != nil {
		return fmt.Errorf("create the bucket for %s: %w", s.name, err)
	}
	return nil
}

// settleMinIO waits until the member's MinIO server is idle, for up to minioSettleTimeout. It returns at once if the
// member has no MinIO server.
func (m member) settleMinIO() error {
	if m.minioPID == 0 {
		return nil
	}

	ctx, cancel := context.WithTimeout(context.Background(), minioSettleTimeout)
	defer cancel()

	_, err := process.WaitIdle(ctx, m.minioPID, idleInterval)
	if errors.Is(err, context.DeadlineExceeded) {
		return nil
	}
	return err
}
