package backup

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"mime"
	"net/http"
	"net/url"
	"path"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"
)

// Bucket is a Store in a bucket of a server that speaks S3.
type Bucket struct {
	bucket, prefix string
	beat           time.Duration // between two renewals of the lock
	typed          bool          // objects get the media type of their name

	mu       sync.Mutex
	client   *minio.Client // guarded by mu
	fallback *minio.Client // guarded by mu; nil once the region is settled
}

// bucketScheme begins the destinations that are buckets: s3://BUCKET/FOLDER.
const bucketScheme = "s3://"

// Open is the store that a destination names. Buckets need the variables that other
// programs use for them, which getenv reads.
func Open(destination string, getenv func(string) string) (Store, error) {
	return OpenVia(destination, getenv, nil)
}

// OpenVia is Open with the transport for a bucket's requests; nil is the default.
func OpenVia(destination string, getenv func(string) string, transport http.RoundTripper) (Store, error) {
	rest, ok := strings.CutPrefix(destination, bucketScheme)
	if !ok {
		return OpenDir(destination), nil
	}
	bucket, prefix, _ := strings.Cut(rest, "/")
	if prefix = strings.Trim(prefix, "/"); prefix != "" {
		prefix += "/"
	}
	for _, name := range []string{"AWS_ENDPOINT_URL", "AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"} {
		if getenv(name) == "" {
			return nil, fmt.Errorf("%s: the variable %s is missing (a bucket needs AWS_ENDPOINT_URL, such as https://s3.eu-central-1.amazonaws.com, AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY)", destination, name)
		}
	}
	server, err := url.Parse(getenv("AWS_ENDPOINT_URL"))
	if err != nil || server.Host == "" || server.Scheme != "http" && server.Scheme != "https" || strings.Trim(server.Path, "/") != "" {
		return nil, fmt.Errorf("AWS_ENDPOINT_URL %s is not the address of a server (such as https://s3.eu-central-1.amazonaws.com)", getenv("AWS_ENDPOINT_URL"))
	}
	connect := func(region string) (*minio.Client, error) {
		return minio.New(server.Host, &minio.Options{
			Creds:  credentials.NewStaticV4(getenv("AWS_ACCESS_KEY_ID"), getenv("AWS_SECRET_ACCESS_KEY"), getenv("AWS_SESSION_TOKEN")),
			Secure: server.Scheme == "https", Region: region, Transport: transport,
		})
	}
	b := &Bucket{bucket: bucket, prefix: prefix, beat: 20 * time.Second}
	if b.client, err = connect(getenv("AWS_REGION")); err == nil {
		b.fallback, err = connect(cmp.Or(getenv("AWS_DEFAULT_REGION"), "us-east-1"))
	}
	if err != nil {
		return nil, fmt.Errorf("%s: %w", destination, err)
	}
	return b, nil
}

// api returns the client that signs for the bucket's region. Without AWS_REGION the region comes from
// the endpoint's name or from the server; the fallback is for servers that cannot tell it.
func (b *Bucket) api(ctx context.Context) *minio.Client {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.fallback != nil {
		_, err := b.client.GetBucketLocation(ctx, b.bucket) // no request if the region is known
		var unreachable *url.Error
		status := minio.ToErrorResponse(err).StatusCode
		switch {
		case err == nil:
			b.fallback = nil
		case ctx.Err() != nil, errors.As(err, &unreachable), status == http.StatusTooManyRequests, status >= 500 && status != http.StatusNotImplemented:
			// Transient: the next call asks again.
		default:
			b.client, b.fallback = b.fallback, nil
		}
	}
	return b.client
}

func (b *Bucket) String() string {
	return strings.TrimSuffix(bucketScheme+b.bucket+"/"+b.prefix, "/")
}

// Put implements Store. An object appears as a whole. Its size has to be known, so it is
// buffered first: the files of a backup are small enough.
func (b *Bucket) Put(ctx context.Context, name string, write func(io.Writer) error) error {
	var whole bytes.Buffer
	if err := write(&whole); err != nil {
		return err
	}
	_, err := b.put(ctx, name, whole.Bytes(), minio.PutObjectOptions{})
	return err
}

func (b *Bucket) put(ctx context.Context, name string, content []byte, o minio.PutObjectOptions) (etag string, err error) {
	// The server verifies Content-MD5, and buckets with Object Lock require it. A single PUT takes up
	// to 5 GiB, and leaves no parts behind when it is interrupted.
	o.ContentType, o.SendContentMd5, o.DisableMultipart = "application/octet-stream", true, true
	if b.typed {
		o.ContentType = cmp.Or(mime.TypeByExtension(path.Ext(name)), o.ContentType)
	}
	info, err := b.api(ctx).PutObject(ctx, b.bucket, b.prefix+name, bytes.NewReader(content), int64(len(content)), o)
	return info.ETag, err
}

// Open implements Store.
func (b *Bucket) Open(ctx context.Context, name string) (io.ReadCloser, error) {
	o, etag, err := b.open(ctx, name)
	if err != nil {
		return nil, err
	}
	return &object{Object: o, etag: etag, open: func() (*minio.Object, string, error) { return b.open(ctx, name) }}, nil
}

// errBusy: the server has too many requests under way, perhaps those of open files.
var errBusy = errors.New("the server is busy")

func (b *Bucket) open(ctx context.Context, name string) (o *minio.Object, etag string, err error) {
	if o, err = b.api(ctx).GetObject(ctx, b.bucket, b.prefix+name, minio.GetObjectOptions{}); err != nil {
		return nil, "", err
	}
	info, err := o.Stat() // the first that asks the server
	if err != nil {
		_ = o.Close()
		switch answer := minio.ToErrorResponse(err); {
		case answer.Code == minio.NoSuchKey:
			err = fmt.Errorf("%s: %w", name, fs.ErrNotExist)
		case answer.StatusCode == http.StatusServiceUnavailable || answer.StatusCode == http.StatusTooManyRequests:
			err = fmt.Errorf("%w: %w", errBusy, err)
		}
		return nil, "", err
	}
	return o, info.ETag, nil
}

// object is an object that is read. If the connection breaks, it is read on where it was: a restore reads
// many objects side by side, each slowly, and servers end such connections.
type object struct {
	*minio.Object
	etag string
	open func() (*minio.Object, string, error)
	at   int64
	vain int // connections without a byte, one after the other
}

// mostVain is after how many of them reading gives up.
const mostVain = 5

func (o *object) Read(p []byte) (int, error) {
	for {
		n, err := o.Object.Read(p)
		if o.at += int64(n); n > 0 {
			o.vain = 0
		}
		if err == nil || errors.Is(err, io.EOF) || errors.Is(err, context.Canceled) || o.vain == mostVain {
			return n, err
		}
		if n > 0 {
			return n, nil // the error comes again
		}
		o.vain++
		next, etag, failed := o.open()
		if failed != nil {
			return 0, errors.Join(err, failed)
		}
		_ = o.Object.Close()
		o.Object = next
		if _, failed = next.Seek(o.at, io.SeekStart); failed != nil || etag != o.etag { // it is another one now
			return 0, errors.Join(err, failed)
		}
	}
}

// List implements Store.
func (b *Bucket) List(ctx context.Context, folder string) (names []string, err error) {
	if folder != "" {
		folder += "/"
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	for o := range b.api(ctx).ListObjects(ctx, b.bucket, minio.ListObjectsOptions{Prefix: b.prefix + folder, Recursive: true}) {
		if o.Err != nil {
			return nil, o.Err
		}
		names = append(names, strings.TrimPrefix(o.Key, b.prefix))
	}
	slices.Sort(names)
	return names, nil
}

// Remove implements Store.
func (b *Bucket) Remove(ctx context.Context, names ...string) error {
	for _, name := range names {
		if err := b.api(ctx).RemoveObject(ctx, b.bucket, b.prefix+name, minio.RemoveObjectOptions{}); err != nil {
			return err
		}
	}
	return nil
}

// abortUploads aborts the multipart uploads of data files that earlier releases left unfinished, which
// the server would store and bill for ever. The caller holds the lock. Errors are ignored, because
// backups need neither the feature nor its permissions.
func (b *Bucket) abortUploads(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	core := minio.Core{Client: b.api(ctx)}
	for u := range core.ListIncompleteUploads(ctx, b.bucket, b.prefix+"data/", true) {
		if name, ok := strings.CutPrefix(u.Key, b.prefix); ok && u.Err == nil && backupOf(name) != "" {
			_ = core.AbortMultipartUpload(ctx, b.bucket, u.Key, u.UploadID)
		}
	}
}
