//go:build e2e

package s3

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"
	"time"
	"uuid"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"

	"pier/test/kit/ports"
	"pier/test/kit/testca"
	"pier/test/kit/wait"
)

const (
	accessKey = "pier"
	secretKey = "not-a-secret"
	region    = "us-east-1"
	bucket    = "backups"

	// stepTimeout limits each step of starting Ceph.
	stepTimeout = 4 * time.Minute
)

// configFormat describes a Ceph cluster with one monitor, one storage daemon (OSD) and one gateway. Its arguments are
// the directory, the cluster's ID, the monitor's address, and the gateway's HTTP and HTTPS addresses.
const configFormat = `[global]
fsid = %[2]s
mon_host = %[3]s
run_dir = %[1]s
crash_dir = %[1]s
log_file = %[1]s/$name.log
mon_cluster_log_file = %[1]s/cluster.log

auth_client_required = none
auth_cluster_required = none
auth_service_required = none
ms_bind_msgr1 = false
ms_mon_client_mode = crc

osd_crush_chooseleaf_type = 0
osd_pool_default_pg_num = 1
osd_pool_default_pgp_num = 1
osd_pool_default_size = 1

[mon]
mon_data = %[1]s/mon
mon_data_avail_crit = 1

[osd]
osd_data = %[1]s/osd
osd_objectstore = memstore
memstore_device_bytes = 4294967296
cluster_addr = 127.0.0.1
public_addr = 127.0.0.1

[client]
rgw_data = %[1]s
rgw_frontends = beast endpoint=%[4]s ssl_endpoint=%[5]s ssl_certificate=%[1]s/cert.pem ssl_private_key=%[1]s/key.pem
rgw_thread_pool_size = 16
`

// ceph is a Ceph cluster that runs until its test ends.
type ceph struct {
	t                         testing.TB
	dir                       string
	httpAddress, httpsAddress string
	gateway                   *os.Process
	owner                     *minio.Client // has all permissions for the bucket
}

// startCeph starts a gateway with an empty bucket, and puts its credentials, region and CA into the environment.
func startCeph(t testing.TB) *ceph {
	c := &ceph{t: t, dir: t.TempDir(), httpAddress: ports.Address(t), httpsAddress: ports.Address(t)}
	id := uuid.New().String()
	monitor := "[v2:" + ports.Address(t) + "]"

	c.writeCertificates()
	c.writeFile("ceph.conf", fmt.Sprintf(configFormat, c.dir, id, monitor, c.httpAddress, c.httpsAddress))

	c.run("monmaptool", "--create", "--fsid", id, "--addv", "a", monitor, c.path("monmap"))
	c.run("ceph-mon", "-i", "a", "--mkfs", "--monmap", c.path("monmap"))
	c.startDaemon("ceph-mon", "-i", "a", "-f")

	c.must(os.Mkdir(c.path("osd"), 0o700))
	c.run("ceph", "osd", "create")
	c.run("ceph-osd", "-i", "0", "--mkfs")
	c.startDaemon("ceph-osd", "-i", "0", "-f")

	c.run("radosgw-admin", "user", "create", "--uid", "pier", "--display-name", "Pier",
		"--access-key", accessKey, "--secret", secretKey)
	c.gateway = c.startDaemon("radosgw", "-f")
	c.createBucket()

	t.Setenv("AWS_ACCESS_KEY_ID", accessKey)
	t.Setenv("AWS_SECRET_ACCESS_KEY", secretKey)
	t.Setenv("AWS_SESSION_TOKEN", "")
	t.Setenv("AWS_REGION", region)
	t.Setenv("AWS_CA_BUNDLE", c.path("ca.pem"))
	return c
}

func (c *ceph) writeCertificates() {
	ca := testca.NewCA("Ceph test CA", time.Hour)
	server := ca.Sign(&x509.Certificate{
		IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)},
		ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth},
	})

	c.writeFile("ca.pem", ca.PEM())
	c.writeFile("cert.pem", server.PEM())
	c.writeFile("key.pem", server.KeyPEM())
}

// createBucket waits until the gateway is ready, and creates the bucket.
func (c *ceph) createBucket() {
	client, err := minio.New(c.httpAddress, &minio.Options{
		Creds:  credentials.NewStaticV4(accessKey, secretKey, ""),
		Region: region,
	})
	c.must(err)
	c.owner = client

	wait.Until(c.t, stepTimeout, "the gateway creates a bucket", func() error {
		return client.MakeBucket(c.t.Context(), bucket, minio.MakeBucketOptions{})
	})
}

// command prepares a Ceph command, which is killed when ctx ends or the test binary exits.
func (c *ceph) command(ctx context.Context, name string, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, name, args...)
	if errors.Is(cmd.Err, exec.ErrNotFound) {
		c.t.Fatalf("%s is missing; install Debian's ceph-mon, ceph-osd and radosgw", name)
	}

	cmd.Env = append(os.Environ(), "CEPH_CONF="+c.path("ceph.conf"))
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	cmd.Stderr = c.t.Output()
	return cmd
}

func (c *ceph) run(name string, args ...string) {
	ctx, cancel := context.WithTimeout(c.t.Context(), stepTimeout)
	defer cancel()

	if output, err := c.command(ctx, name, args...).Output(); err != nil {
		c.t.Fatalf("%s %q failed: %v\n%s", name, args, err, output)
	}
}

func (c *ceph) startDaemon(name string, args ...string) *os.Process {
	cmd := c.command(c.t.Context(), name, args...)
	c.must(cmd.Start())
	c.t.Cleanup(func() { _ = cmd.Wait() }) // The error only says that the daemon was killed.
	return cmd.Process
}

func (c *ceph) path(name string) string { return filepath.Join(c.dir, name) }

func (c *ceph) writeFile(name, content string) {
	c.must(os.WriteFile(c.path(name), []byte(content), 0o600))
}

func (c *ceph) must(err error) {
	c.t.Helper()
	if err != nil {
		c.t.Fatal(err)
	}
}
