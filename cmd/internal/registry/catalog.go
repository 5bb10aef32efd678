package registry

import (
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/router/engine/auth"
)

// Registry is a registry that a cluster trusts: a document of auth.Registries, whose ID is the name.
type Registry struct {
	Name      string    `json:"name" msgpack:"name"`
	Location  string    `json:"location" msgpack:"location"`
	PublicKey PublicKey `json:"publicKey" msgpack:"publicKey"`
	Serial    int64     `json:"serial" msgpack:"serial"` // the highest that was seen
}

// Catalog is the registries of a cluster. This process reads their files. The cluster remembers their serial
// numbers, so what one administrator has seen protects all.
type Catalog struct {
	DB       *client.DB
	Getenv   func(string) string
	ReadOnly bool // serial numbers are checked, and not raised
}

// Listing is a registry with its verified index.
type Listing struct {
	Registry
	Index *Index

	source *Source
}

func (c Catalog) records() *client.Collection { return c.DB.Collection(auth.Registries) }

// Registries returns all of them, by name.
func (c Catalog) Registries(ctx context.Context) (all []Registry, err error) {
	for d, err := range c.records().Scan(ctx) {
		if errors.Is(err, client.ErrCollectionNotFound) {
			break
		} else if err != nil {
			return nil, err
		}
		var r Registry
		if err := d.Decode(&r); err != nil {
			return nil, api.Refuse(api.CodeBadDocument, "%s/%s is damaged (delete it): %v", auth.Registries, d.ID, err)
		}
		all = append(all, r)
	}
	slices.SortFunc(all, func(a, b Registry) int { return strings.Compare(a.Name, b.Name) })
	return all, nil
}

// Add stores a registry whose index verifies. Under a known name and key it changes the location, and keeps
// the serial number.
func (c Catalog) Add(ctx context.Context, r Registry) (*Listing, error) {
	if err := checkName("registry", r.Name); err != nil {
		return nil, err
	}
	condition := client.IfAbsent()
	switch d, err := c.records().Get(ctx, r.Name); {
	case err == nil:
		var known Registry
		if d.Decode(&known) != nil || known.PublicKey != r.PublicKey {
			return nil, api.Refuse(api.CodeAlreadyExists, "the registry %s has another key (remove it first with idb registry remove %[1]s)", r.Name)
		}
		r.Serial, condition = known.Serial, client.IfVersion(d.Version)
	case !errors.Is(err, client.ErrNotFound) && !errors.Is(err, client.ErrCollectionNotFound):
		return nil, err
	}
	l, err := c.read(ctx, r)
	if err == nil {
		_, err = c.records().Put(ctx, r.Name, l.Registry, condition)
	}
	return l, err
}

// Remove forgets a registry. The plugins that came from it stay.
func (c Catalog) Remove(ctx context.Context, name string) error {
	_, err := c.records().Delete(ctx, name, client.IfPresent())
	if errors.Is(err, client.ErrNotFound) || errors.Is(err, client.ErrCollectionNotFound) {
		return noRegistry(name)
	}
	return err
}

func noRegistry(name string) error {
	return api.Refuse(api.CodeNotFound, "the cluster has no registry %.80q (idb registry list shows them)", name)
}

// ErrNoRegistries is the error of a search in a cluster without registries.
var ErrNoRegistries = api.Refuse(api.CodeNotFound, "the cluster has no registries (add one with idb registry add; a project's path starts with ./)")

func (c Catalog) read(ctx context.Context, r Registry) (*Listing, error) {
	source, err := OpenSource(r.Location, c.Getenv)
	if err != nil {
		return nil, err
	}
	x, err := source.Index(ctx, r.PublicKey, r.Serial, time.Now())
	if err != nil {
		return nil, err
	}
	r.Location, r.Serial = source.Location, x.Serial
	return &Listing{r, x, source}, nil
}

// Open reads the index of a registry, and remembers its serial number if the user may change registries.
func (c Catalog) Open(ctx context.Context, r Registry) (*Listing, error) {
	l, err := c.read(ctx, r)
	if err != nil || l.Serial == r.Serial || c.ReadOnly {
		return l, err
	}
	same := client.D{"_id": r.Name, "publicKey": string(r.PublicKey), "serial": client.D{"$lt": l.Serial}}
	_, err = c.records().UpdateWhere(ctx, same, client.Set("serial", l.Serial))
	if e, ok := errors.AsType[*client.Error](err); ok && e.Code == api.CodeNotAllowed {
		err = nil
	}
	return l, err
}

// Reference names a release: [REGISTRY/]NAME[@VERSION].
type Reference struct{ Registry, Name, Version string }

// ParseReference checks the form of a reference.
func ParseReference(text string) (Reference, error) {
	rest, version, pinned := strings.Cut(text, "@")
	r := Reference{Name: rest, Version: version}
	if registry, name, ok := strings.Cut(rest, "/"); ok {
		r.Registry, r.Name = registry, name
	}
	if !namePattern.MatchString(r.Name) || pinned && version == "" {
		return r, invalid("%.160q is not of the form [REGISTRY/]NAME[@VERSION] (a project's path starts with ./ or /)", text)
	}
	return r, nil
}

// Find returns a release and its registry. Without the name of a registry, exactly one must have the plugin,
// and all must be readable, so that none can stand in for another.
func (c Catalog) Find(ctx context.Context, ref Reference) (found *Listing, release *Release, err error) {
	all, err := c.Registries(ctx)
	if err != nil {
		return nil, nil, err
	} else if len(all) == 0 {
		return nil, nil, ErrNoRegistries
	}
	if all = slices.DeleteFunc(all, func(r Registry) bool { return ref.Registry != "" && r.Name != ref.Registry }); len(all) == 0 {
		return nil, nil, noRegistry(ref.Registry)
	}
	for _, r := range all {
		switch l, err := c.Open(ctx, r); {
		case err != nil:
			return nil, nil, err
		case l.Index.Find(ref.Name, "") == nil:
		case found != nil:
			return nil, nil, invalid("two registries have a plugin %s (choose %s/%[1]s or %[3]s/%[1]s)", ref.Name, found.Name, l.Name)
		default:
			found = l
		}
	}
	if found == nil {
		return nil, nil, api.Refuse(api.CodePluginNotFound, "no plugin %s was found in the registries (idb plugin search lists them; a project's path starts with ./)", ref.Name)
	}
	if release = found.Index.Find(ref.Name, ref.Version); release == nil {
		return nil, nil, api.Refuse(api.CodePluginNotFound, "the registry %s has no version %.80q of %s", found.Name, ref.Version, ref.Name)
	}
	return found, release, nil
}

// Fetch downloads and verifies a release. The caller adds the settings and the grant.
func (l *Listing) Fetch(ctx context.Context, r *Release) (*api.PluginSpec, error) {
	p, err := l.source.Fetch(ctx, l.Index, r)
	if err != nil {
		return nil, err
	}
	origin := api.PluginOrigin{Registry: l.Name, Location: l.Location, Publisher: r.Publisher, PublisherKey: string(p.signer), PackageHash: r.SHA256}
	return &api.PluginSpec{Manifest: p.Manifest, Module: p.Module, Origin: origin}, nil
}

// Advisory returns why an installed release was yanked, or "". The module's hash identifies it, so it need not
// have come from this registry.
func (l *Listing) Advisory(installed *api.PluginRelease) string {
	r := l.Index.Find(installed.Manifest.Name, installed.Manifest.Version)
	if r == nil || r.ModuleSHA256 != installed.ModuleHash {
		return ""
	}
	return r.Advisory
}
