package backup

import (
	"cmp"
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"iter"
	"net/url"
	"os"
	"path"
	"strings"
	"time"

	"github.com/google/uuid"
	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"

	"pier/internal/disk"
)

// scheme begins the URL of a path in an S3 bucket.
const scheme = "s3://"

// bucket keeps files as objects whose keys begin with folder.
type bucket struct {
	minio.Core
	name, folder string
}

func (o Options) openBucket(target string) (*bucket, error) {
	u, err := url.Parse(target)
	if err != nil || u.Host == "" || u.User != nil || u.Port() != "" || strings.ContainsAny(target, "?#") {
		return nil, errors.New("want s3://BUCKET/PATH, without a login, a port or options; " +
			"set the server in AWS_ENDPOINT_URL and the login in AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY")
	}
	server, err := s3Server()
	if err != nil {
		return nil, err
	}
	secure := server.Scheme != "http"
	transport, err := minio.DefaultTransport(secure)
	if err != nil {
		return nil, err
	}
	if file := os.Getenv("AWS_CA_BUNDLE"); file != "" && secure {
		pem, err := os.ReadFile(file)
		transport.TLSClientConfig.RootCAs = x509.NewCertPool()
		if err != nil || !transport.TLSClientConfig.RootCAs.AppendCertsFromPEM(pem) {
			return nil, fmt.Errorf("AWS_CA_BUNDLE: %w", cmp.Or(err, fmt.Errorf("%s has no certificate in PEM", file)))
		}
	}
	if o.Dial != nil {
		transport.DialContext = o.Dial
	}
	client, err := minio.New(server.Host, &minio.Options{
		Creds: credentials.NewChainCredentials([]credentials.Provider{
			&credentials.EnvAWS{}, &credentials.FileAWSCredentials{}, &credentials.IAM{},
		}),
		Secure: secure, Transport: transport, Region: cmp.Or(os.Getenv("AWS_REGION"), os.Getenv("AWS_DEFAULT_REGION")),
	})
	if err != nil {
		return nil, fmt.Errorf("the S3 server %s: %w", server, err)
	}
	return &bucket{Core: minio.Core{Client: client}, name: u.Host, folder: strings.Trim(u.Path, "/")}, nil
}

// s3Server returns the server's URL from the variables that AWS's tools read. The S3 client can't use a path.
func s3Server() (*url.URL, error) {
	for _, name := range []string{"AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL"} {
		value := strings.TrimSuffix(os.Getenv(name), "/")
		if value == "" {
			continue
		}
		u, err := url.Parse(value)
		if err != nil || u.Scheme != "http" && u.Scheme != "https" || !strings.EqualFold(value, u.Scheme+"://"+u.Host) {
			return nil, fmt.Errorf("%s: want a URL without a path or a login, such as https://minio.lan:9000; "+
				"the bucket and its path go into s3://BUCKET/PATH", name)
		}
		return u, nil
	}
	return &url.URL{Scheme: "https", Host: "s3.amazonaws.com"}, nil
}

func (b *bucket) key(name string) string { return path.Join(b.folder, name) }

// relative is the inverse of key.
func (b *bucket) relative(key string) string { return strings.TrimPrefix(key, b.folder+"/") }

func (b *bucket) open(ctx context.Context, name string) (io.ReadCloser, error) {
	object, _, _, err := b.GetObject(ctx, b.name, b.key(name), minio.GetObjectOptions{})
	if minio.ToErrorResponse(err).Code == minio.NoSuchKey {
		err = fmt.Errorf("%s: %w", name, fs.ErrNotExist)
	}
	return object, err
}

const (
	minPart  = 5 << 20
	maxParts = 10_000
)

// write keeps one part of the file in memory. While it uploads a part, it reads nothing from the node, and a node ends
// a download that pauses for a minute. Therefore parts are as small as S3 allows. An empty file is stored even if fill
// fails.
func (b *bucket) write(ctx context.Context, name string, size int64, fill func(io.Writer) error) error {
	r, w := io.Pipe()
	filled := make(chan error, 1)
	go func() {
		all := &sizedWriter{to: w, left: size}
		err := fill(all)
		if err == nil {
			err = all.finish()
		}
		_ = w.CloseWithError(err) // never fails
		filled <- err
	}()
	_, err := b.Client.PutObject(ctx, b.name, b.key(name), r, size, minio.PutObjectOptions{
		SendContentMd5: true, PartSize: uint64(max(minPart, size/maxParts+1)),
	})
	_ = r.CloseWithError(err) // never fails
	return cmp.Or(<-filled, err)
}

// sizedWriter writes a known number of bytes. It holds back the last byte until finish, because a server stores an
// object as soon as it has all bytes, even if fill fails after that.
type sizedWriter struct {
	to   io.Writer
	left int64
	last []byte
}

var errSize = errors.New("its size is not the expected one")

func (w *sizedWriter) Write(p []byte) (int, error) {
	if w.left -= int64(len(p)); w.left < 0 {
		return 0, errSize
	}
	all := len(p)
	if w.left == 0 && all > 0 {
		w.last = []byte{p[all-1]}
		p = p[:all-1]
	}
	if len(p) > 0 { // an empty write to a pipe would wait for a reader
		if n, err := w.to.Write(p); err != nil {
			return n, err
		}
	}
	return all, nil
}

func (w *sizedWriter) finish() error {
	if w.left != 0 {
		return errSize
	}
	if len(w.last) == 0 {
		return nil
	}
	_, err := w.to.Write(w.last)
	return err
}

// objects lists a folder, with the content of its subfolders if below is set.
func (b *bucket) objects(ctx context.Context, folder string, below bool) iter.Seq[minio.ObjectInfo] {
	prefix := strings.TrimPrefix(b.key(folder)+"/", "/") // empty for the whole bucket
	return b.ListObjectsIter(ctx, b.name, minio.ListObjectsOptions{Prefix: prefix, Recursive: below})
}

func (b *bucket) list(ctx context.Context, folder string) (map[string]int64, error) {
	out := make(map[string]int64)
	for o := range b.objects(ctx, folder, false) {
		if o.Err != nil {
			return nil, o.Err
		}
		out[path.Base(o.Key)] = o.Size
	}
	return out, nil
}

func (b *bucket) remove(ctx context.Context, name string) error {
	if strings.HasSuffix(name, "/") {
		return nil // a folder exists only while it has objects
	}
	return b.RemoveObject(ctx, b.name, b.key(name), minio.RemoveObjectOptions{})
}

// claim marks the prefix, as disk.Claim marks a directory. It ignores the empty objects that consoles make for folders.
func (b *bucket) claim(ctx context.Context) error {
	const mark = string(disk.BackupMark)
	isMarked := func() bool {
		_, err := read(ctx, b, mark)
		return err == nil
	}
	if isMarked() {
		return nil
	}
	for o := range b.objects(ctx, "", true) {
		switch {
		case o.Err != nil:
			return o.Err
		case strings.HasSuffix(o.Key, "/"):
		case isMarked(): // another process has marked the prefix meanwhile
			return nil
		default:
			place := scheme + path.Join(b.name, b.folder)
			return &disk.ForeignError{Place: place, File: b.relative(o.Key), Mark: disk.BackupMark}
		}
	}
	return write(ctx, b, mark, nil)
}

const (
	writers   = "writers" // the folder with a file of each process that writes
	renewLock = time.Minute
	lockEnds  = 5 * time.Minute // after the last renewal
)

// lock writes a file for this process, and fails if another process has a file. Two processes that start at the same
// time may both fail. If this process doesn't renew its file in time, another process may remove it. Then the returned
// context ends.
func (b *bucket) lock(ctx context.Context) (context.Context, func() error, error) {
	own := path.Join(writers, uuid.NewString())
	err := b.claim(ctx)
	if err == nil {
		err = write(ctx, b, own, nil)
	}
	if isFull(err) { // removing old backups without the lock could take layers from a backup that is running
		return nil, nil, fmt.Errorf("%s%s refuses even an empty file, which `pier backup` needs to lock it; raise the "+
			"bucket's quota above its size, or free space on its server, and run this again with --keep: %w", scheme, b.name,
			err)
	}
	if err != nil {
		return nil, nil, fmt.Errorf("write to %s%s: %w", scheme, b.name, err)
	}
	locked, stop := context.WithCancel(ctx)
	var lost error
	finish := renewEvery(locked, renewLock, func() {
		if lost = b.renew(locked, own); lost != nil {
			stop()
		}
	})
	unlock := func() error {
		stop()
		finish()
		end, cancel := context.WithTimeout(context.WithoutCancel(ctx), 10*time.Second)
		defer cancel()
		return errors.Join(lost, b.remove(end, own))
	}
	if err := b.clean(ctx, own); err != nil {
		return nil, nil, errors.Join(err, unlock())
	}
	return locked, unlock, nil
}

func (b *bucket) renew(ctx context.Context, own string) error {
	if _, err := read(ctx, b, own); errors.Is(err, fs.ErrNotExist) {
		return errors.New("this backup was paused, and another one has begun; run it again")
	}
	_ = write(ctx, b, own, nil) // a later renewal may succeed
	return nil
}

// clean removes what killed processes left, and fails if another process is writing. It compares only times of the
// server, since clocks differ.
func (b *bucket) clean(ctx context.Context, own string) error {
	begun := make(map[string]time.Time)
	for o := range b.objects(ctx, writers, true) {
		if o.Err != nil {
			return o.Err
		}
		if uuid.Validate(strings.TrimPrefix(b.relative(o.Key), writers+"/")) == nil {
			begun[o.Key] = o.LastModified
		}
	}
	now := begun[b.key(own)]
	delete(begun, b.key(own))
	for key, renewed := range begun {
		if now.Sub(renewed) < lockEnds {
			return fmt.Errorf("another backup is writing to %s%s/%s, or was killed less than %v ago",
				scheme, b.name, b.folder, lockEnds)
		}
		if err := b.RemoveObject(ctx, b.name, key, minio.RemoveObjectOptions{}); err != nil {
			return err
		}
	}
	for upload := range b.Client.ListIncompleteUploads(ctx, b.name, b.key("blobs")+"/", true) {
		if _, ok := blobOf(b.relative(upload.Key)); ok && upload.Err == nil { // not every server has this list
			_ = b.RemoveIncompleteUpload(ctx, b.name, upload.Key) // if this fails, the upload only wastes space
		}
	}
	return nil
}
