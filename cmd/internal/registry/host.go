package registry

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/cmd/internal/backup"
)

// DefaultLifetime is how long the index of a new registry is valid.
const DefaultLifetime = 30 * 24 * time.Hour

// Host writes a registry in a folder or a bucket, under the location's lock.
type Host struct {
	*Source
	store backup.Store
}

// OpenHost makes no request. getenv has the variables of a bucket.
func OpenHost(location string, getenv func(string) string) (*Host, error) {
	source, store, err := openStore(location, getenv)
	return &Host{source, store}, err
}

// Signing says how an index is signed.
type Signing struct {
	Key      *SecretKey
	OldKey   PublicKey     // that may have signed the current index instead; empty: none
	Lifetime time.Duration // zero: that of the current index
	Now      time.Time
}

func (h *Host) locked(ctx context.Context, do func(context.Context) error) error {
	held, unlock, err := h.store.Lock(ctx)
	if errors.Is(err, backup.ErrInUse) {
		return api.Refuse(api.CodeUnavailable, "%s is locked by another idb command (retry)", h.Location)
	} else if err != nil {
		return err
	}
	return errors.Join(do(held), unlock())
}

func (h *Host) write(ctx context.Context, name string, content []byte) error {
	return h.store.Put(ctx, name, func(w io.Writer) error {
		_, err := w.Write(content)
		return err
	})
}

// checkEmpty rejects a location with files that a new registry would replace.
func (h *Host) checkEmpty(ctx context.Context) error {
	for _, name := range []string{indexFile, "index.html"} {
		if r, err := h.open(ctx, name); err == nil {
			_ = r.Close()
			return api.Refuse(api.CodeAlreadyExists, "%s exists (choose an empty folder)", h.path(name))
		} else if _, err := h.read(ctx, name, 0); api.CodeOf(err) != api.CodeNotFound {
			return err
		}
	}
	return nil
}

// Init creates a registry without publishers.
func (h *Host) Init(ctx context.Context, title string, s Signing) (*Index, error) {
	x := &Index{Format: indexFormat, Title: title, Publishers: []Publisher{}, Releases: []Release{}}
	s.Lifetime = cmp.Or(s.Lifetime, DefaultLifetime)
	return x, h.locked(ctx, func(ctx context.Context) error {
		if err := h.checkEmpty(ctx); err != nil {
			return err
		}
		return h.sign(ctx, x, s)
	})
}

// Update changes the index, even an expired one, and signs it with the next serial number and a new expiry.
func (h *Host) Update(ctx context.Context, s Signing, change func(context.Context, *Index) error) (x *Index, err error) {
	if _, err := h.read(ctx, indexFile, maxIndexBytes); err != nil { // the lock would create the folder
		return nil, err
	}
	err = h.locked(ctx, func(ctx context.Context) error {
		file, err := h.read(ctx, indexFile, maxIndexBytes)
		if err != nil {
			return err
		}
		if x, err = openIndex(h.path(indexFile), file, s.Key.Public(), s.OldKey); err != nil {
			return err
		}
		if err := change(ctx, x); err != nil {
			return err
		}
		return h.sign(ctx, x, s)
	})
	return x, err
}

func (h *Host) sign(ctx context.Context, x *Index, s Signing) error {
	lifetime := cmp.Or(s.Lifetime, x.Expires.Sub(x.Signed))
	x.Serial++
	x.Signed = s.Now.UTC().Truncate(time.Second)
	x.Expires = x.Signed.Add(lifetime)
	content, err := json.MarshalIndent(x, "", " ")
	if err != nil {
		return err
	}
	if _, err := parseIndex("the new index", content); err != nil {
		return err
	}
	file := s.Key.sign(append(content, '\n'))
	if len(file) > maxIndexBytes {
		return api.Refuse(api.CodeTooManyItems, "the index would have more than %d MiB (split the registry)", maxIndexBytes>>20)
	}
	return h.writeIndex(ctx, x, file, s.Key.Public())
}

func (h *Host) writeIndex(ctx context.Context, x *Index, file []byte, key PublicKey) error {
	if err := h.write(ctx, indexFile, file); err != nil {
		return err
	}
	return h.writeSite(ctx, x, key)
}

// Publish signs a package and stores it, for the next AddPackages. It returns the file's path. The publisher
// need not know the registry's key, so the index is read unverified, and only to report mistakes early.
func (h *Host) Publish(ctx context.Context, p *Package, key *SecretKey) (path string, err error) {
	file, err := h.read(ctx, indexFile, maxIndexBytes)
	if err != nil {
		return "", err
	}
	_, content := splitSigned(file)
	x, err := parseIndex(h.path(indexFile), content)
	if err != nil {
		return "", err
	}
	at := slices.IndexFunc(x.Publishers, func(p Publisher) bool { return p.Key == key.Public() })
	if at < 0 {
		return "", api.Refuse(api.CodeUnknownSigner, "unknown signer: the key %s belongs to no publisher of %s (its operator adds one with idb registry publisher add)", key.Public(), h.Location)
	}
	if err := x.checkOwner(p.Manifest.Name, x.Publishers[at].Name); err != nil {
		return "", err
	}
	archive, err := p.pack()
	if err != nil {
		return "", err
	}
	name := packageFile(&p.Manifest)
	return h.path(name), h.locked(ctx, func(ctx context.Context) error {
		switch _, err := h.read(ctx, name, maxPackageBytes); {
		case err == nil || x.Find(p.Manifest.Name, p.Manifest.Version) != nil:
			return api.Refuse(api.CodeAlreadyExists, "%s@%s is published already, and a version never changes (raise the version in %s)", p.Manifest.Name, p.Manifest.Version, api.ManifestFile)
		case api.CodeOf(err) != api.CodeNotFound:
			return err
		}
		return h.write(ctx, name, key.sign(archive))
	})
}

// AddPackages verifies the listed packages that are not yanked, and lists the new ones. It returns those.
func (h *Host) AddPackages(ctx context.Context, x *Index) (added []Release, err error) {
	listed, owners := map[string]bool{}, map[string]string{}
	for i := range x.Releases {
		r := &x.Releases[i]
		listed[packageFile(&r.Manifest)] = true
		if r.Advisory == "" {
			if _, err := h.packageBytes(ctx, r); err != nil {
				return nil, err
			}
		}
	}
	names, err := h.store.List(ctx, "packages")
	if err != nil {
		return nil, err
	}
	for _, name := range names {
		if listed[name] || !strings.HasSuffix(name, packageSuffix) {
			continue
		}
		r, err := h.newRelease(ctx, x, name)
		if err != nil {
			return nil, err
		}
		if owner := owners[r.Manifest.Name]; owner != "" && owner != r.Publisher {
			return nil, invalid("the publishers %s and %s both claim the new plugin %s (delete the files of one)", owner, r.Publisher, r.Manifest.Name)
		}
		added, owners[r.Manifest.Name] = append(added, *r), r.Publisher
	}
	x.Releases = append(x.Releases, added...)
	x.sort()
	return added, nil
}

func (h *Host) newRelease(ctx context.Context, x *Index, name string) (*Release, error) {
	file, err := h.read(ctx, name, maxPackageBytes)
	if err != nil {
		return nil, err
	}
	p, publisher, err := x.openPackage(h.path(name), file)
	if err != nil {
		return nil, err
	}
	if want := packageFile(&p.Manifest); want != name {
		return nil, invalid("%q is in the wrong place: its manifest belongs to %s", h.path(name), want)
	}
	r := &Release{Manifest: p.Manifest, Publisher: publisher, Bytes: int64(len(file)), SHA256: hashOf(file), ModuleSHA256: hashOf(p.Module)}
	return r, x.checkOwner(p.Manifest.Name, publisher)
}

// AddPublisher lets a key sign packages under a name.
func (x *Index) AddPublisher(p Publisher) error {
	if at := slices.IndexFunc(x.Publishers, func(other Publisher) bool { return other.Key == p.Key }); at < 0 {
		x.Publishers = append(x.Publishers, p)
	} else if owner := x.Publishers[at].Name; owner != p.Name {
		return api.Refuse(api.CodeAlreadyExists, "this key belongs to publisher %q", owner)
	}
	return checkName("publisher", p.Name)
}

// RemovePublisher removes the keys of a publisher, and yanks its releases. It returns their number.
func (x *Index) RemovePublisher(name, advisory string) (yanked int, err error) {
	before := len(x.Publishers)
	if x.Publishers = slices.DeleteFunc(x.Publishers, func(p Publisher) bool { return p.Name == name }); len(x.Publishers) == before {
		return 0, api.Refuse(api.CodeNotFound, "the registry has no publisher %.80q", name)
	}
	for i := range x.Releases {
		if r := &x.Releases[i]; r.Publisher == name && r.Advisory == "" {
			r.Advisory = advisory
			yanked++
		}
	}
	return yanked, nil
}

// Yank sets the advisory of a release. An empty one makes it available again, if its package still verifies.
func (h *Host) Yank(ctx context.Context, x *Index, name, version, advisory string) (err error) {
	r := x.Find(name, version)
	if r == nil {
		return api.Refuse(api.CodeNotFound, "the registry has no %.160q", name+"@"+version)
	}
	if r.Advisory = advisory; advisory == "" {
		_, err = h.Fetch(ctx, x, r)
	}
	return err
}

// Mirror copies a registry with its signatures: first the packages that are missing and not yanked, then the
// index. It returns the index and the number of copied packages.
func (h *Host) Mirror(ctx context.Context, from *Source, key PublicKey, now time.Time) (x *Index, copied int, err error) {
	err = h.locked(ctx, func(ctx context.Context) error {
		own, err := h.Index(ctx, key, 0, time.Time{})
		if api.CodeOf(err) == api.CodeNotFound {
			own, err = &Index{}, h.checkEmpty(ctx)
		}
		if err != nil {
			return err
		}
		var signed []byte
		if x, signed, err = from.signedIndex(ctx, key, own.Serial, now); err != nil {
			return err
		}
		for i := range x.Releases {
			r := &x.Releases[i]
			if _, err := h.packageBytes(ctx, r); err == nil || r.Advisory != "" {
				continue
			}
			file, err := from.packageBytes(ctx, r)
			if err == nil {
				err = h.write(ctx, packageFile(&r.Manifest), file)
			}
			if err != nil {
				return err
			}
			copied++
		}
		return h.writeIndex(ctx, x, signed, key)
	})
	return x, copied, err
}
