package backup

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"net/http"
	"regexp"
	"strings"
	"sync"
	"time"

	"github.com/minio/minio-go/v7"

	"github.com/impossibledb/idb/router"
)

// The lock of a bucket is an object that its holder rewrites every beat. If it stays the same for
// three beats, the holder is gone and the lock is taken over. No clocks are compared.
//
// With conditional PUT the object is LOCK. A server that rejects or ignores the conditions gets
// one object per process instead, locks/HOLDER: a process holds the lock if a listing, made after
// it wrote its own object, shows no other. That relies on listings being strongly consistent.

const (
	lockName = "LOCK"
	claims   = "locks"
)

var (
	lockContent  = regexp.MustCompile(`^[A-Z2-7]{52}$`)
	claimPattern = regexp.MustCompile(`^` + claims + `/[A-Z2-7]{26}$`)

	errNoConditions = errors.New("the server has no conditional PUT")
)

// bucketLock is one attempt to hold the lock.
type bucketLock struct {
	*Bucket
	holder string
	name   string // of the object
	etag   string // of its last write
}

// Lock implements Store.
func (b *Bucket) Lock(ctx context.Context) (held context.Context, unlock func() error, err error) {
	l := &bucketLock{Bucket: b, holder: rand.Text(), name: lockName}
	if err = l.acquire(ctx); errors.Is(err, errNoConditions) {
		err = l.claim(ctx)
	}
	if err != nil {
		return nil, nil, err
	}
	// The end of ctx does not cancel a request: its write might land later, and look like another holder's.
	bounded := func(do func(context.Context) error) error {
		one, stop := context.WithTimeout(context.WithoutCancel(ctx), max(b.beat, 5*time.Second))
		defer stop()
		return do(one)
	}
	held, end := context.WithCancel(ctx)
	var keeping sync.WaitGroup
	keeping.Go(func() {
		for router.Pause(held, b.beat) {
			if errors.Is(bounded(l.renew), ErrInUse) {
				end()
			}
		}
	})
	b.abortUploads(held)
	return held, func() error {
		end()
		keeping.Wait()
		if err := bounded(l.renew); err != nil {
			return err
		}
		return bounded(func(ctx context.Context) error { return b.Remove(ctx, l.name) })
	}, nil
}

// acquire takes LOCK with conditional writes.
func (l *bucketLock) acquire(ctx context.Context) (err error) {
	if content, _, err := l.read(ctx); err == nil && !lockContent.MatchString(content) {
		return &FileError{l.String(), lockName, ErrForeign}
	}
	var absent minio.PutObjectOptions
	absent.SetMatchETagExcept("*")
	for err = l.write(ctx, absent); refused(err); {
		if l.etag, err = l.awaitStale(ctx, lockName); err != nil {
			return err
		}
		if l.etag == "" { // released meanwhile
			err = l.write(ctx, absent)
		} else if err = l.renew(ctx); errors.Is(err, ErrInUse) {
			return ErrInUse
		}
	}
	if err == nil {
		// The object exists now, so this write must fail and the renewal must succeed.
		switch _, err = l.put(ctx, lockName, []byte(l.holder+rand.Text()), absent); {
		case err == nil:
			err = errNoConditions
		case refused(err):
			err = l.renew(ctx)
		}
	}
	if !errors.Is(err, errNoConditions) && !unsupported(err) {
		return err
	}
	if l.etag != "" { // LOCK is this process's, or stale
		if err := l.Remove(ctx, lockName); err != nil {
			return err
		}
	}
	return errNoConditions
}

// claim takes the lock without conditional writes. Two processes that claim at the same instant may both fail.
func (l *bucketLock) claim(ctx context.Context) error {
	l.name = claims + "/" + l.holder
	others := func(each func(name string) error) error {
		names, err := l.List(ctx, claims)
		for _, name := range names {
			if err == nil && name != l.name && claimPattern.MatchString(name) {
				err = each(name)
			}
		}
		return err
	}
	err := others(func(name string) error {
		if etag, err := l.awaitStale(ctx, name); err != nil || etag == "" {
			return err
		}
		return l.Remove(ctx, name)
	})
	if err == nil {
		err = l.write(ctx, minio.PutObjectOptions{})
	}
	if err != nil {
		return err
	}
	if err := others(func(string) error { return ErrInUse }); err != nil {
		return errors.Join(err, l.Remove(ctx, l.name))
	}
	return nil
}

// awaitStale watches another process's lock for three beats, and returns its ETag; empty: it was
// released. ErrInUse: it was renewed.
func (l *bucketLock) awaitStale(ctx context.Context, name string) (etag string, err error) {
	for waited := time.Duration(0); waited <= 3*l.beat; waited += l.beat / 4 {
		info, err := l.stat(ctx, name)
		switch {
		case minio.ToErrorResponse(err).Code == minio.NoSuchKey:
			return "", nil
		case err != nil:
			return "", err
		case etag != "" && info.ETag != etag:
			return "", ErrInUse
		}
		etag = info.ETag
		if !router.Pause(ctx, l.beat/4) {
			return "", ctx.Err()
		}
	}
	return etag, nil
}

// renew rewrites the object if it is still this holder's.
func (l *bucketLock) renew(ctx context.Context) (err error) {
	var o minio.PutObjectOptions
	if l.name == lockName {
		o.SetMatchETag(l.etag)
	} else {
		_, err = l.stat(ctx, l.name)
	}
	if err == nil {
		err = l.write(ctx, o)
	}
	if refused(err) {
		return fmt.Errorf("%s: the lock was not renewed in time and was taken over (run idb backup verify): %w", l, ErrInUse)
	}
	return err
}

// write gives the object a new, unique content.
func (l *bucketLock) write(ctx context.Context, o minio.PutObjectOptions) error {
	etag, err := l.put(ctx, l.name, []byte(l.holder+rand.Text()), o)
	if refused(err) {
		// If the response to an earlier write was lost, the object is this holder's own.
		content, current, unread := l.read(ctx)
		if unread != nil && !refused(unread) {
			return unread
		}
		if unread == nil && strings.HasPrefix(content, l.holder) {
			etag, err = current, nil
		}
	}
	if err == nil {
		l.etag = etag
	}
	return err
}

func (l *bucketLock) read(ctx context.Context) (content, etag string, err error) {
	o, err := l.api(ctx).GetObject(ctx, l.bucket, l.prefix+l.name, minio.GetObjectOptions{})
	if err != nil {
		return "", "", err
	}
	defer o.Close()
	info, err := o.Stat()
	if err != nil {
		return "", "", err
	}
	text, err := io.ReadAll(io.LimitReader(o, 1<<10))
	return string(text), info.ETag, err
}

func (l *bucketLock) stat(ctx context.Context, name string) (minio.ObjectInfo, error) {
	return l.api(ctx).StatObject(ctx, l.bucket, l.prefix+name, minio.StatObjectOptions{})
}

// refused reports whether a condition did not hold: the object is another one, or gone.
func refused(err error) bool {
	code := minio.ToErrorResponse(err).Code
	return err != nil && (code == minio.PreconditionFailed || code == minio.NoSuchKey || code == "ConditionalRequestConflict")
}

// unsupported reports whether the server has rejected a header of the request.
func unsupported(err error) bool {
	r := minio.ToErrorResponse(err)
	return r.StatusCode == http.StatusNotImplemented || r.Code == minio.NotImplemented ||
		r.StatusCode == http.StatusBadRequest && (r.Code == "InvalidArgument" || r.Code == "InvalidRequest" || strings.Contains(r.Code, "upported"))
}
