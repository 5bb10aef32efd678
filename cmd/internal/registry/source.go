package registry

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/cmd/internal/backup"
)

// Source reads the files of a registry.
type Source struct {
	Location string // an absolute path, s3://BUCKET/FOLDER, or an HTTP or HTTPS URL

	open func(ctx context.Context, name string) (io.ReadCloser, error)
}

// OpenSource makes no request. getenv has the variables of a bucket.
func OpenSource(location string, getenv func(string) string) (*Source, error) {
	if !isWeb(location) {
		s, _, err := openStore(location, getenv)
		return s, err
	}
	base, err := url.Parse(location)
	if err != nil || base.Host == "" || base.User != nil || strings.ContainsAny(location, "?#") {
		return nil, invalid("the URL of a registry needs a host, and cannot have a user, a query or a fragment")
	}
	return &Source{strings.TrimRight(base.String(), "/"), func(ctx context.Context, name string) (io.ReadCloser, error) {
		return download(ctx, base.JoinPath(name))
	}}, nil
}

func isWeb(location string) bool {
	return strings.HasPrefix(location, "http://") || strings.HasPrefix(location, "https://")
}

// openStore opens a location that can be written.
func openStore(location string, getenv func(string) string) (_ *Source, store backup.Store, err error) {
	switch {
	case isWeb(location):
		return nil, nil, invalid("a registry on a web server is read-only (name the folder or the bucket that it serves)")
	case strings.HasPrefix(location, "s3://"):
	case location == "" || strings.Contains(location, "://"):
		return nil, nil, invalid("the location of a registry is a folder, s3://BUCKET/FOLDER, or an http or https URL")
	default:
		if location, err = filepath.Abs(location); err != nil {
			return nil, nil, err
		}
	}
	if store, err = backup.OpenPublic(location, getenv); err != nil {
		return nil, nil, invalid("%v", err)
	}
	return &Source{store.String(), store.Open}, store, nil
}

// webClient stays on the server that an administrator has named, because nodes make these requests too.
var webClient = &http.Client{CheckRedirect: func(r *http.Request, via []*http.Request) error {
	if first := via[0].URL; len(via) > 5 || r.URL.Scheme != first.Scheme || r.URL.Host != first.Host {
		return errors.New("the server redirects to another server, or too often (use the final URL)")
	}
	return nil
}}

func download(ctx context.Context, u *url.URL) (io.ReadCloser, error) {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, u.String(), nil)
	if err != nil {
		return nil, err
	}
	request.Header.Set("Cache-Control", "no-cache") // a cached index would look like a rollback
	response, err := webClient.Do(request)
	if err != nil {
		return nil, errors.Unwrap(err) // without the URL, which a redirect chooses
	}
	if response.StatusCode == http.StatusOK {
		return response.Body, nil
	}
	_ = response.Body.Close()
	if response.StatusCode == http.StatusNotFound {
		return nil, fs.ErrNotExist
	}
	return nil, fmt.Errorf("HTTP status %d", response.StatusCode)
}

var errTooLarge = errors.New("the file is too large")

func readAtMost(r io.ReadCloser, limit int64) ([]byte, error) {
	defer r.Close()
	content, err := io.ReadAll(io.LimitReader(r, limit+1))
	if err == nil && int64(len(content)) > limit {
		return nil, fmt.Errorf("%w: the limit is %d bytes", errTooLarge, limit)
	}
	return content, err
}

func readFile(path string, limit int64) ([]byte, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	return readAtMost(f, limit)
}

// path names a file in a message.
func (s *Source) path(name string) string { return Printable(s.Location + "/" + name) }

// fileTimeout bounds the download of one file, also for callers without a deadline.
const fileTimeout = 10 * time.Minute

// read returns a file of at most limit bytes. A missing one has CodeNotFound.
func (s *Source) read(ctx context.Context, name string, limit int64) (content []byte, err error) {
	ctx, cancel := context.WithTimeout(ctx, fileTimeout)
	defer cancel()
	r, err := s.open(ctx, name)
	if err == nil {
		content, err = readAtMost(r, limit)
	}
	switch {
	case err == nil:
		return content, nil
	case errors.Is(err, fs.ErrNotExist) && name == indexFile:
		return nil, api.Refuse(api.CodeNotFound, "%s is not a registry: it has no %s", s.Location, name)
	case errors.Is(err, fs.ErrNotExist):
		return nil, api.Refuse(api.CodeNotFound, "%s does not exist", s.path(name))
	case errors.Is(err, errTooLarge):
		return nil, tampered(s.path(name), fmt.Sprintf("it has more than %d bytes", limit))
	}
	return nil, api.Refuse(api.CodeUnavailable, "cannot read %s: %s", s.path(name), Printable(err.Error()))
}

// Index returns the verified index. seen is the highest serial number that the caller knows.
func (s *Source) Index(ctx context.Context, key PublicKey, seen int64, now time.Time) (*Index, error) {
	x, _, err := s.signedIndex(ctx, key, seen, now)
	return x, err
}

func (s *Source) signedIndex(ctx context.Context, key PublicKey, seen int64, now time.Time) (*Index, []byte, error) {
	file, err := s.read(ctx, indexFile, maxIndexBytes)
	if err != nil {
		return nil, nil, err
	}
	x, err := openIndex(s.path(indexFile), file, key)
	switch {
	case err != nil:
		return nil, nil, err
	case x.Serial < seen:
		return nil, nil, api.Refuse(api.CodeRegistryRollback, "index rollback: %s has serial number %d, but %d was seen before (the server or a cache has an old copy)", s.path(indexFile), x.Serial, seen)
	case !now.Before(x.Expires):
		return nil, nil, api.Refuse(api.CodeRegistryExpired, "expired index: %s was valid until %s (its operator renews it with idb registry build)", s.path(indexFile), x.Expires.UTC().Format(time.RFC3339))
	}
	return x, file, nil
}

// packageBytes returns the file of a release, if it has the hash that the index says.
func (s *Source) packageBytes(ctx context.Context, r *Release) ([]byte, error) {
	name := packageFile(&r.Manifest)
	file, err := s.read(ctx, name, r.Bytes)
	if err == nil && hashOf(file) != r.SHA256 {
		return nil, tampered(s.path(name), "it does not match its SHA-256 hash in the index")
	}
	return file, err
}

// Fetch returns the verified package of a release that is not yanked.
func (s *Source) Fetch(ctx context.Context, x *Index, r *Release) (*Package, error) {
	if r.Advisory != "" {
		return nil, api.Refuse(api.CodePackageYanked, "yanked version: %s: %q", r, r.Advisory)
	}
	file, err := s.packageBytes(ctx, r)
	if err != nil {
		return nil, err
	}
	name := s.path(packageFile(&r.Manifest))
	p, publisher, err := x.openPackage(name, file)
	if err != nil {
		return nil, err
	}
	// Users decide by what the index shows.
	listed, err1 := json.Marshal(&r.Manifest)
	actual, err2 := json.Marshal(&p.Manifest)
	if cmp.Or(err1, err2) != nil || !bytes.Equal(listed, actual) || publisher != r.Publisher || hashOf(p.Module) != r.ModuleSHA256 {
		return nil, tampered(name, "its manifest, module or publisher differs from the index")
	}
	return p, nil
}

func hashOf(content []byte) string { return fmt.Sprintf("%x", sha256.Sum256(content)) }
