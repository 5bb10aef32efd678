package dashboard

import (
	"context"
	"os"
	"sync"
	"time"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/cmd/internal/registry"
)

// indexTime bounds the reading of the registries' indexes.
const indexTime = 15 * time.Second

// catalogOf reads only the registries that are stored in the cluster: a browser must not choose where the
// node connects.
func catalogOf(db *client.DB) registry.Catalog { return registry.Catalog{DB: db, Getenv: os.Getenv} }

// registryView is a registry with the default release of each plugin.
type registryView struct {
	Name       string            `json:"name"`
	Location   string            `json:"location"`
	Error      string            `json:"error,omitempty"`
	Offers     []offer           `json:"offers"`
	Advisories map[string]string `json:"advisories"` // by the name of an installed plugin
}

type offer struct {
	*registry.Release
	Access   string   `json:"access"`
	Handlers []string `json:"handlers"`
	Upgrade  bool     `json:"upgrade"` // an older version from this registry and publisher is installed
}

func pluginCatalog(ctx context.Context, db *client.DB, _ struct{}) (any, error) {
	registries, err := catalogOf(db).Registries(ctx)
	if err != nil {
		return nil, err
	}
	installed, err := db.Plugins(ctx)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, indexTime)
	defer cancel()
	views := make([]registryView, len(registries))
	var reading sync.WaitGroup
	for i, r := range registries {
		views[i] = registryView{Name: r.Name, Location: r.Location, Offers: []offer{}, Advisories: map[string]string{}}
		reading.Go(func() {
			if l, err := catalogOf(db).Open(ctx, r); err != nil {
				views[i].Error = err.Error()
			} else {
				views[i].fill(l, installed)
			}
		})
	}
	reading.Wait()
	return views, nil
}

func (v *registryView) fill(l *registry.Listing, installed []client.PluginInfo) {
	own := map[string]*api.PluginRelease{}
	for i, p := range installed {
		if advisory := l.Advisory(&p.Current); advisory != "" {
			v.Advisories[p.Name] = advisory
		}
		own[p.Name] = &installed[i].Current
	}
	for _, r := range l.Index.Search() {
		p := own[r.Manifest.Name]
		upgrade := p != nil && p.Origin.Registry == l.Name && p.Origin.Publisher == r.Publisher && registry.CompareVersions(r.Manifest.Version, p.Manifest.Version) > 0
		v.Offers = append(v.Offers, offer{r, registry.Access(r.Manifest), registry.Handlers(r.Manifest), upgrade})
	}
}

// installRequest has what the page shows before an installation.
type installRequest struct {
	Registry string
	Manifest api.PluginManifest
	SHA256   string // of the package
	Settings []api.PluginValue
	Grant    api.PluginCapabilities
	Upgrade  bool
}

// pluginNeeds returns the capabilities that a manifest needs with the settings.
func pluginNeeds(ctx context.Context, db *client.DB, q installRequest) (any, error) {
	if err := q.Manifest.Validate(); err != nil {
		return nil, err
	}
	var installed *api.PluginRelease
	if q.Upgrade {
		info, err := db.Plugin(ctx, q.Manifest.Name)
		if err != nil {
			return nil, err
		}
		installed = &info.Current
	}
	all, more, err := registry.Needs(&q.Manifest, q.Settings, installed)
	return map[string]any{"all": all, "more": more}, err
}

func installPlugin(ctx context.Context, db *client.DB, q installRequest) (any, error) {
	l, r, err := catalogOf(db).Find(ctx, registry.Reference{Registry: q.Registry, Name: q.Manifest.Name, Version: q.Manifest.Version})
	if err != nil {
		return nil, err
	}
	if r.SHA256 != q.SHA256 {
		return nil, api.Refuse(api.CodeRegistryTampered, "the package of %s has changed since this page was loaded", r)
	}
	spec, err := l.Fetch(ctx, r)
	if err != nil {
		return nil, err
	}
	if spec.Settings, spec.Grant = q.Settings, q.Grant; q.Upgrade {
		return db.UpgradePlugin(ctx, spec.Manifest.Name, *spec)
	}
	return db.InstallPlugin(ctx, *spec)
}
