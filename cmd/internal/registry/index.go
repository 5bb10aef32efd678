package registry

import (
	"cmp"
	"encoding/json"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	"golang.org/x/mod/semver"

	"github.com/impossibledb/idb/client/api"
)

const (
	indexFile     = "index.signed"
	indexFormat   = 1
	maxIndexBytes = 32 << 20
)

// Index lists what a registry vouches for.
type Index struct {
	Format     int         `json:"format"`
	Title      string      `json:"title"`
	Serial     int64       `json:"serial"` // grows with every signature
	Signed     time.Time   `json:"signed"`
	Expires    time.Time   `json:"expires"`
	Publishers []Publisher `json:"publishers"`
	Releases   []Release   `json:"releases"` // by name, newest version first
}

// Publisher is a key that may sign packages. One name can have several keys.
type Publisher struct {
	Name string    `json:"name"`
	Key  PublicKey `json:"key"`
}

// Release is one version of a plugin. Only its advisory ever changes.
type Release struct {
	Manifest     api.PluginManifest `json:"manifest"`
	Publisher    string             `json:"publisher"`
	Bytes        int64              `json:"bytes"`  // of the package file
	SHA256       string             `json:"sha256"` // of the package file, in hex
	ModuleSHA256 string             `json:"moduleSha256"`
	Advisory     string             `json:"advisory,omitempty"` // why it is yanked; empty: it is not
}

func (r *Release) String() string { return r.Manifest.Name + "@" + r.Manifest.Version }

func packageFile(m *api.PluginManifest) string {
	return "packages/" + m.Name + "/" + m.Version + packageSuffix
}

// namePattern is for the names of registries, publishers and plugins, which become parts of paths and URLs.
var namePattern = regexp.MustCompile(`^[a-z][a-z0-9_-]{0,63}$`)

func checkName(what, name string) error {
	if !namePattern.MatchString(name) {
		return invalid("%.80q is not a %s name: use up to 64 lowercase letters, digits, - and _, starting with a letter", name, what)
	}
	return nil
}

// checkPath rejects a name or a version that cannot be part of a path.
func checkPath(m *api.PluginManifest) error {
	if !semver.IsValid("v" + m.Version) {
		return invalid("%.80q is not a version such as 1.2.0", m.Version)
	}
	return checkName("plugin", m.Name)
}

// CompareVersions orders versions as Semantic Versioning does.
func CompareVersions(a, b string) int { return semver.Compare("v"+a, "v"+b) }

// openIndex verifies a signed index and parses it. It checks neither the serial number nor the expiry.
func openIndex(name string, file []byte, keys ...PublicKey) (*Index, error) {
	content, _, err := verify(name, file, keys...)
	if err != nil {
		return nil, err
	}
	return parseIndex(name, content)
}

func parseIndex(name string, content []byte) (*Index, error) {
	x := &Index{}
	err := json.Unmarshal(content, x)
	switch {
	case x.Format > indexFormat:
		return nil, api.Refuse(api.CodeUnsupported, "%s has the newer format %d (upgrade idb)", name, x.Format)
	case err == nil && (x.Format < 1 || x.Serial < 1):
		err = invalid("its format or its serial number is missing")
	}
	for i := range x.Releases {
		r := &x.Releases[i]
		if err = cmp.Or(err, checkPath(&r.Manifest), checkName("publisher", r.Publisher)); err == nil && (r.Bytes < 1 || r.Bytes > maxPackageBytes) {
			err = fmt.Errorf("%s has %d bytes", r, r.Bytes)
		}
	}
	if err != nil {
		return nil, invalid("%s is not a valid index: %v", name, err)
	}
	x.sort()
	return x, nil
}

func (x *Index) sort() {
	slices.SortStableFunc(x.Releases, func(a, b Release) int {
		return cmp.Or(strings.Compare(a.Manifest.Name, b.Manifest.Name), CompareVersions(b.Manifest.Version, a.Manifest.Version))
	})
}

// Versions returns the releases of a plugin, newest first.
func (x *Index) Versions(name string) []Release {
	first, _ := slices.BinarySearchFunc(x.Releases, name, func(r Release, name string) int { return strings.Compare(r.Manifest.Name, name) })
	end := first
	for end < len(x.Releases) && x.Releases[end].Manifest.Name == name {
		end++
	}
	return x.Releases[first:end]
}

// Find returns a release, or nil. Without a version it returns the newest one that is not yanked, preferably
// no pre-release, or else the newest.
func (x *Index) Find(name, version string) (found *Release) {
	rank := func(r *Release) int {
		switch {
		case r.Advisory != "":
			return 0
		case semver.Prerelease("v"+r.Manifest.Version) != "":
			return 1
		}
		return 2
	}
	all := x.Versions(name)
	for i := range all {
		if r := &all[i]; r.Manifest.Version == version || version == "" && (found == nil || rank(r) > rank(found)) {
			found = r
		}
	}
	return found
}

// Search returns the default release of each plugin that has all words in its name, description or publisher.
func (x *Index) Search(words ...string) (found []*Release) {
	for i := range x.Releases {
		name := x.Releases[i].Manifest.Name
		if i > 0 && x.Releases[i-1].Manifest.Name == name {
			continue
		}
		r := x.Find(name, "")
		text := strings.ToLower(name + "\n" + r.Manifest.Description + "\n" + r.Publisher)
		if !slices.ContainsFunc(words, func(w string) bool { return !strings.Contains(text, strings.ToLower(w)) }) {
			found = append(found, r)
		}
	}
	return found
}

// openPackage verifies that a publisher has signed a package, and parses it.
func (x *Index) openPackage(name string, file []byte) (p *Package, publisher string, err error) {
	keys := make([]PublicKey, len(x.Publishers))
	for i, p := range x.Publishers {
		keys[i] = p.Key
	}
	content, signer, err := verify(name, file, keys...)
	if err != nil {
		return nil, "", err
	}
	if p, err = unpack(name, content); err != nil {
		return nil, "", err
	}
	p.signer = keys[signer]
	return p, x.Publishers[signer].Name, nil
}

// checkOwner rejects a version of a plugin that another publisher has released.
func (x *Index) checkOwner(plugin, publisher string) error {
	if all := x.Versions(plugin); len(all) > 0 && all[0].Publisher != publisher {
		return api.Refuse(api.CodeUnknownSigner, "unknown signer: the plugin %s belongs to publisher %s, and %s has signed this version", plugin, all[0].Publisher, publisher)
	}
	return nil
}
