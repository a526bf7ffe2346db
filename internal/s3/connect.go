package s3

import (
	"cmp"
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"os"
	"path"
	"strings"
	"sync/atomic"
	"time"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"

	"pier/internal/cafile"
	"pier/internal/egress"
)

// Scheme is the prefix of a folder's URL.
const Scheme = "s3://"

const defaultHost = "s3.amazonaws.com"

// idleTimeout ends a connection on which nothing moves. The transport's own timeouts don't cover bodies.
const idleTimeout = 2 * time.Minute

// Options says how to reach a bucket. Empty fields default to the standard AWS environment variables.
type Options struct {
	Endpoint string
	Region   string
	// Addressing is "path" or "virtual". By default, only well-known providers get virtual host names.
	Addressing string
	// Attempts is how often a request is tried. The default is ten.
	Attempts int
	// Dial opens the connections, unless it is nil.
	Dial func(ctx context.Context, network, address string) (net.Conn, error)
	// Stats records the requests, unless it is nil.
	Stats *Stats
}

var addressings = map[string]minio.BucketLookupType{
	"":        minio.BucketLookupAuto,
	"auto":    minio.BucketLookupAuto,
	"path":    minio.BucketLookupPath,
	"virtual": minio.BucketLookupDNS,
}

// Open returns the folder at a URL of the form s3://BUCKET/PATH. The credentials come from the standard AWS environment
// variables, files and roles. Open sends no requests, and fails only if the URL or a setting is invalid.
func Open(target string, o Options) (*Folder, error) {
	u, err := url.Parse(target)
	isPlain := err == nil && u.Scheme == "s3" && u.Host != "" && u.User == nil && u.Port() == ""
	if !isPlain || strings.ContainsAny(target, "?#") {
		return nil, errors.New("want s3://BUCKET/PATH, without credentials, a port or options; " +
			"set the server in AWS_ENDPOINT_URL and the credentials in AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY")
	}

	lookup, ok := addressings[cmp.Or(o.Addressing, os.Getenv("AWS_S3_ADDRESSING_STYLE"))]
	if !ok {
		return nil, errors.New("the addressing style must be path or virtual")
	}

	server, err := o.server()
	if err != nil {
		return nil, err
	}

	secure := server.Scheme != "http"
	folder := &Folder{Bucket: u.Host, Path: strings.Trim(path.Clean("/"+u.Path), "/"), role: new(role)}
	ordinary, err := o.transport(secure)
	if err != nil {
		return nil, err
	}

	folder.announcements = &announcements{latest: make(map[string]announcement)}
	folder.role.transport = ordinary
	folder.transport = transports{ordinary: ordinary, multipart: ordinary.Clone()}
	folder.transport.multipart.ResponseHeaderTimeout = 0

	folder.Client, err = minio.New(server.Host, &minio.Options{
		Creds: credentials.NewChainCredentials([]credentials.Provider{
			&credentials.EnvAWS{}, &credentials.FileAWSCredentials{}, folder.role,
		}),
		Secure:       secure,
		Transport:    measuredTransport{storeOnly{folder.transport}, cmp.Or(o.Stats, new(Stats))},
		Region:       cmp.Or(o.Region, os.Getenv("AWS_REGION"), os.Getenv("AWS_DEFAULT_REGION")),
		BucketLookup: lookup,
		MaxRetries:   o.Attempts,
	})
	if err != nil {
		return nil, fmt.Errorf("the S3 server %s: %w", server, err)
	}

	// minio-go would replace a regional endpoint of Amazon with its dual-stack name, which private networks may block.
	// Only the dual-stack names have IPv6 addresses, so they remain the default.
	folder.SetS3EnableDualstack(server.Host == defaultHost || strings.Contains(server.Host, ".dualstack."))
	return folder, nil
}

// server returns the S3 endpoint, which is Amazon's by default.
func (o Options) server() (*url.URL, error) {
	for _, setting := range []struct{ name, value string }{
		{"the endpoint", o.Endpoint},
		{"AWS_ENDPOINT_URL_S3", os.Getenv("AWS_ENDPOINT_URL_S3")},
		{"AWS_ENDPOINT_URL", os.Getenv("AWS_ENDPOINT_URL")},
	} {
		value := strings.TrimSuffix(setting.value, "/")
		if value == "" {
			continue
		}

		// The S3 client takes only a scheme and a host, so reject a URL with anything that it would ignore.
		u, err := url.Parse(value)
		isHTTP := err == nil && (u.Scheme == "http" || u.Scheme == "https")
		if !isHTTP || !strings.EqualFold(value, u.Scheme+"://"+u.Host) {
			return nil, fmt.Errorf("%s: want a URL without a path or credentials, such as https://minio.lan:9000; "+
				"the bucket and its path go into s3://BUCKET/PATH", setting.name)
		}

		return u, nil
	}

	return &url.URL{Scheme: "https", Host: defaultHost}, nil
}

// transport returns the HTTP transport for S3. If AWS_CA_BUNDLE is set, its certificates replace the system's CAs.
func (o Options) transport(secure bool) (*http.Transport, error) {
	transport, err := minio.DefaultTransport(secure)
	if err != nil {
		return nil, err
	}

	transport.OnProxyConnectResponse = egress.ExplainProxyRefusal

	// Each piece that is being read needs a connection.
	transport.MaxIdleConnsPerHost = 64

	dial := transport.DialContext
	if o.Dial != nil {
		dial = o.Dial
	}
	transport.DialContext = func(ctx context.Context, network, address string) (net.Conn, error) {
		conn, err := dial(ctx, network, address)
		if err != nil {
			return nil, err
		}
		return watchedConn{conn}, nil
	}

	caFile := os.Getenv("AWS_CA_BUNDLE")
	if caFile == "" || !secure {
		return transport, nil
	}

	ca, err := cafile.ReadCA(caFile)
	if err != nil {
		return nil, fmt.Errorf("AWS_CA_BUNDLE: %w", err)
	}

	roots := x509.NewCertPool()
	_ = cafile.AddTo(roots, ca) // ReadCA has checked the certificates.

	transport.TLSClientConfig.RootCAs = roots
	return transport, nil
}

// transports exempts multipart uploads from the one-minute limit for a response, because parts that share a slow link
// can spend longer than that in buffers. idleTimeout still applies.
type transports struct{ ordinary, multipart *http.Transport }

func (t transports) RoundTrip(request *http.Request) (*http.Response, error) {
	if request.URL.Query().Has("uploadId") {
		return t.multipart.RoundTrip(request)
	}
	return t.ordinary.RoundTrip(request)
}

// watchedConn enforces idleTimeout.
type watchedConn struct{ net.Conn }

func (c watchedConn) Read(p []byte) (int, error) {
	_ = c.SetDeadline(time.Now().Add(idleTimeout))
	return c.Conn.Read(p)
}

func (c watchedConn) Write(p []byte) (int, error) {
	_ = c.SetDeadline(time.Now().Add(idleTimeout))
	return c.Conn.Write(p)
}

// role is the last provider of credentials. It remembers its error, because minio-go discards that error and sends
// anonymous requests, which only a public bucket accepts.
type role struct {
	credentials.IAM
	transport *http.Transport
	failure   atomic.Pointer[error]
}

func (r *role) RetrieveWithCredContext(cc *credentials.CredContext) (credentials.Value, error) {
	// The requests for credentials don't go to the store, so they aren't measured.
	// Outside Amazon's cloud, nothing answers at the address of the metadata service.
	r.Client = &http.Client{Transport: r.transport, Timeout: 4 * time.Second}

	value, err := r.IAM.RetrieveWithCredContext(cc)
	r.failure.Store(&err)
	return value, err
}
