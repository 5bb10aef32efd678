package registry

import (
	"archive/zip"
	"bytes"
	"context"
	"encoding/json"
	"io/fs"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/johannesboyne/gofakes3"
	"github.com/johannesboyne/gofakes3/backend/s3mem"

	"github.com/impossibledb/idb/client/api"
)

var start = time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)

// rig is a registry with the publishers acme and other, and the plugin slug 1.0.0 of acme.
type rig struct {
	*Host
	t                *testing.T
	key, acme, other *SecretKey
}

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

func newKey(t testing.TB) *SecretKey { return must(GenerateKey(filepath.Join(t.TempDir(), "k"))) }

func newPackage(name, version string) *Package {
	manifest := api.PluginManifest{Name: name, Version: version, ABI: api.PluginABI, Description: "Makes " + name, Functions: []api.PluginHandler{{Name: "f"}}}
	return &Package{Manifest: manifest, Module: []byte("\x00asm" + version), Readme: "Read me"}
}

func newRig(t *testing.T) *rig { return newRigAt(t, t.TempDir()+"/registry", nil) }

func newRigAt(t *testing.T, location string, getenv func(string) string) *rig {
	r := &rig{must(OpenHost(location, getenv)), t, newKey(t), newKey(t), newKey(t)}
	must(r.Init(t.Context(), "Test", Signing{Key: r.key, Now: start}))
	r.want(api.CodeOK, r.update(func(x *Index) error { return x.AddPublisher(Publisher{"acme", r.acme.Public()}) }))
	r.want(api.CodeOK, r.update(func(x *Index) error { return x.AddPublisher(Publisher{"other", r.other.Public()}) }))
	r.release(newPackage("slug", "1.0.0"))
	return r
}

func (r *rig) want(code api.Code, err error, words ...string) {
	r.t.Helper()
	if api.CodeOf(err) != code {
		r.t.Fatalf("got %v (%v), want %v", api.CodeOf(err), err, code)
	}
	for _, w := range words {
		if !strings.Contains(err.Error(), w) {
			r.t.Errorf("%q lacks %q", err, w)
		}
	}
}

func (r *rig) update(change func(*Index) error) error {
	_, err := r.Update(r.t.Context(), Signing{Key: r.key, Now: start}, func(_ context.Context, x *Index) error { return change(x) })
	return err
}

func (r *rig) build() error {
	return r.update(func(x *Index) error { return errorOf(r.AddPackages(r.t.Context(), x)) })
}

func (r *rig) yank(version, advisory string) error {
	return r.update(func(x *Index) error { return r.Yank(r.t.Context(), x, "slug", version, advisory) })
}

func (r *rig) release(p *Package) {
	r.t.Helper()
	must(r.Publish(r.t.Context(), p, r.acme))
	r.want(api.CodeOK, r.build())
}

func (r *rig) index() *Index { return must(r.Index(r.t.Context(), r.key.Public(), 0, start)) }

// fetch reads slug as a client does.
func (r *rig) fetch(from *Source, version string) (*Package, error) {
	x, err := from.Index(r.t.Context(), r.key.Public(), 0, start)
	if err != nil {
		return nil, err
	}
	return from.Fetch(r.t.Context(), x, x.Find("slug", version))
}

func (r *rig) file(name string) []byte { return must(r.read(r.t.Context(), name, maxIndexBytes)) }

func (r *rig) put(name string, content []byte) {
	r.want(api.CodeOK, r.write(r.t.Context(), name, content))
}

func errorOf[T any](_ T, err error) error { return err }

const slugFile = "packages/slug/1.0.0.idbpkg"

func TestFolderBucketAndWeb(t *testing.T) {
	objects := s3mem.New()
	if err := objects.CreateBucket("plugins"); err != nil {
		t.Fatal(err)
	}
	s3 := httptest.NewServer(gofakes3.New(objects, gofakes3.WithLogger(gofakes3.DiscardLog())).Server())
	defer s3.Close()
	r := newRigAt(t, "s3://plugins/team", func(name string) string {
		return map[string]string{"AWS_ENDPOINT_URL": s3.URL, "AWS_ACCESS_KEY_ID": "k", "AWS_SECRET_ACCESS_KEY": "s"}[name]
	})
	if page := must(objects.HeadObject("plugins", "team/index.html")); !strings.HasPrefix(page.Metadata["Content-Type"], "text/html") {
		t.Errorf("the site has the type %q", page.Metadata["Content-Type"])
	}
	dir := t.TempDir()
	mirror, old := must(OpenHost(dir+"/mirror", nil)), r.file(indexFile)
	copies := func(want int) {
		t.Helper()
		if _, n, err := mirror.Mirror(t.Context(), r.Source, r.key.Public(), start); n != want || err != nil {
			t.Fatalf("copied %d packages, want %d: %v", n, want, err)
		}
	}
	copies(1)
	r.release(newPackage("slug", "1.1.0"))
	copies(1)
	copies(0)
	web := httptest.NewServer(http.FileServer(http.Dir(dir)))
	defer web.Close()
	want := newPackage("slug", "1.1.0")
	want.signer = r.acme.Public()
	for _, from := range []*Source{r.Source, mirror.Source, must(OpenSource(web.URL+"/mirror/", nil))} {
		if got, err := r.fetch(from, ""); !reflect.DeepEqual(got, want) {
			t.Errorf("%s: %+v, %v", from.Location, got, err)
		}
	}
	r.put(indexFile, old)
	_, _, err := mirror.Mirror(t.Context(), r.Source, r.key.Public(), start)
	r.want(api.CodeRegistryRollback, err)
	r.want(api.CodeNotFound, errorOf(r.fetch(must(OpenSource(web.URL, nil)), "")), "is not a registry")
}

// No byte of a package can change. Of the index only the signature's untrusted comment can, and its padding.
func TestChangedBytesAreRejected(t *testing.T) {
	r := newRig(t)
	for _, name := range []string{indexFile, slugFile} {
		good := r.file(name)
		signature, _ := splitSigned(good)
		for i := 0; i < len(good); i += 7 {
			changed := bytes.Clone(good)
			changed[i] ^= 0x20
			if err := os.WriteFile(r.path(name), changed, 0o600); err != nil {
				t.Fatal(err)
			}
			_, err := r.fetch(r.Source, "")
			code := api.CodeOf(err)
			inComment := i < bytes.IndexByte(good, '\n') && code == api.CodeOK
			if inSignature := name == indexFile && i < len(signature); code != api.CodeRegistryTampered && !(inSignature && (inComment || code == api.CodeUnknownSigner)) {
				t.Fatalf("byte %d of %s: %v", i, name, err)
			}
		}
		for _, changed := range [][]byte{nil, good[:len(good)-1], append(bytes.Clone(good), '\n')} {
			r.put(name, changed)
			r.want(api.CodeRegistryTampered, errorOf(r.fetch(r.Source, "")), name)
			r.want(api.CodeRegistryTampered, r.build(), name)
		}
		r.put(name, good)
	}
	r.put(indexFile, bytes.ReplaceAll(r.file(indexFile), []byte("\n"), []byte("\r\n")))
	r.want(api.CodeRegistryTampered, errorOf(r.fetch(r.Source, "")), "CRLF")
}

func TestSerialExpiryAndKeys(t *testing.T) {
	r, ctx := newRig(t), t.Context()
	serial, key, end := r.index().Serial, r.key.Public(), start.Add(DefaultLifetime)
	r.want(api.CodeOK, errorOf(r.Index(ctx, key, serial, end.Add(-time.Second))))
	r.want(api.CodeRegistryRollback, errorOf(r.Index(ctx, key, serial+1, start)))
	r.want(api.CodeRegistryExpired, errorOf(r.Index(ctx, key, serial, end)), "2030-01-31")
	r.want(api.CodeUnknownSigner, errorOf(r.Index(ctx, r.acme.Public(), 0, start)))
	r.want(api.CodeAlreadyExists, errorOf(r.Init(ctx, "", Signing{Key: r.key})))

	same, next := func(context.Context, *Index) error { return nil }, newKey(t)
	r.want(api.CodeUnknownSigner, errorOf(r.Update(ctx, Signing{Key: next, Now: end}, same)))
	must(r.Update(ctx, Signing{Key: next, OldKey: key, Now: end, Lifetime: time.Hour}, same))
	must(r.Update(ctx, Signing{Key: next, Now: end}, same))
	if x := must(r.Index(ctx, next.Public(), serial+2, end)); !x.Expires.Equal(end.Add(time.Hour)) {
		t.Errorf("the renewed index expires at %v", x.Expires)
	}
	r.want(api.CodeUnknownSigner, errorOf(r.Index(ctx, key, 0, end)))
}

func TestPublishers(t *testing.T) {
	r, stranger := newRig(t), newKey(t)
	next := newPackage("slug", "2.0.0")
	r.want(api.CodeAlreadyExists, errorOf(r.Publish(t.Context(), newPackage("slug", "1.0.0"), r.acme)))
	for _, key := range []*SecretKey{stranger, r.other} {
		r.want(api.CodeUnknownSigner, errorOf(r.Publish(t.Context(), next, key)))
		r.put("packages/slug/2.0.0.idbpkg", key.sign(must(next.pack())))
		r.want(api.CodeUnknownSigner, r.build())
	}
	r.put("packages/slug/2.0.0.idbpkg", r.file(slugFile))
	r.want(api.CodeBadRequest, r.build(), "wrong place")
	r.put("packages/slug/2.0.0.idbpkg", r.acme.sign(must(next.pack())))
	r.want(api.CodeOK, r.build())

	must(r.Publish(t.Context(), newPackage("fresh", "1.0.0"), r.acme))
	must(r.Publish(t.Context(), newPackage("fresh", "1.0.1"), r.other))
	r.want(api.CodeBadRequest, r.build(), "both claim")

	// The index cannot show less than the package asks for, nor vouch for a stranger's package.
	x := r.index()
	x.Releases[0].Manifest.Description = "Harmless"
	r.want(api.CodeRegistryTampered, errorOf(r.Fetch(t.Context(), x, &x.Releases[0])))
	x.Publishers = x.Publishers[1:]
	r.want(api.CodeUnknownSigner, errorOf(r.Fetch(t.Context(), x, &x.Releases[1])))

	r.want(api.CodeOK, r.update(func(x *Index) error { return errorOf(x.RemovePublisher("acme", "stolen")) }))
	r.want(api.CodePackageYanked, errorOf(r.fetch(r.Source, "1.0.0")), "stolen")
	r.want(api.CodeUnknownSigner, r.yank("1.0.0", ""))
}

func TestVersionsAndYanks(t *testing.T) {
	r := newRig(t)
	for _, version := range []string{"1.10.0", "1.9.0", "2.0.0-rc.1"} {
		r.release(newPackage("slug", version))
	}
	r.release(newPackage("slug-pro", "9.0.0"))
	for _, want := range []string{"1.10.0", "1.9.0", "1.0.0", "2.0.0-rc.1"} {
		if got := must(r.fetch(r.Source, "")).Manifest.Version; got != want {
			t.Fatalf("the default version is %s, want %s", got, want)
		}
		r.want(api.CodeOK, r.yank(want, "broken"))
	}
	r.want(api.CodePackageYanked, errorOf(r.fetch(r.Source, "")), "broken")
	r.want(api.CodeOK, os.Remove(r.path(slugFile)))
	r.want(api.CodeOK, r.build())
	r.want(api.CodeNotFound, r.yank("1.0.0", ""))
	r.want(api.CodeOK, r.yank("1.9.0", ""))
	if found := r.index().Search("MAKES", "acme"); len(found) != 2 || found[0].String() != "slug@1.9.0" || len(r.index().Search("slug", "pro")) != 1 {
		t.Errorf("found %v", found)
	}
}

func TestTextStaysText(t *testing.T) {
	r, p := newRig(t), newPackage("markup", "1.0.0")
	const markup = `</pre><script>x</script>`
	p.Manifest.Description, p.Manifest.License, p.Manifest.Functions[0].Description, p.Readme = markup, markup, markup, markup
	p.Manifest.Settings = []api.PluginSetting{{Name: "c", Default: markup, Description: markup}}
	p.Manifest.Hooks = []api.PluginHandler{{Name: "h", Collection: "$c"}}
	r.release(p)
	r.want(api.CodeOK, r.yank("1.0.0", markup))
	for name, escaped := range map[string]int{"index.html": 1, "plugins/markup.html": 6, "plugins/slug.html": 2} {
		if page := string(r.file(name)); strings.Contains(page, "<script") || strings.Count(page, "&lt;script") != escaped {
			t.Errorf("%s:\n%s", name, page)
		}
	}
	if page := r.file("plugins/markup.html"); !bytes.Contains(page, []byte("read $c; write $c")) {
		t.Errorf("the capabilities are missing:\n%s", page)
	}
	if got := Printable("é\x1b[2J\u009b\u202e\n"); got != `é\u001b[2J\u009b\u202e\u000a` {
		t.Error(got)
	}
}

func TestDownloadsAreBounded(t *testing.T) {
	r := newRig(t)
	elsewhere := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { t.Error("a redirect was followed") }))
	defer elsewhere.Close()
	index := r.file(indexFile)
	web := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, q *http.Request) {
		switch q.URL.Path {
		case "/away/" + indexFile:
			http.Redirect(w, q, elsewhere.URL, http.StatusFound)
		case "/moved/" + indexFile:
			http.Redirect(w, q, "/"+indexFile, http.StatusFound)
		case "/" + indexFile:
			_, _ = w.Write(index)
		default:
			for range 1 << 16 { // 4 GiB
				if _, err := w.Write(make([]byte, 64<<10)); err != nil {
					return
				}
			}
			t.Error("the client has read everything")
		}
	}))
	defer web.Close()
	for path, code := range map[string]api.Code{"/away": api.CodeUnavailable, "/moved": api.CodeRegistryTampered, "/endless": api.CodeRegistryTampered} {
		r.want(code, errorOf(r.fetch(must(OpenSource(web.URL+path, nil)), "")))
	}
	for _, location := range []string{"", "ftp://127.0.0.1/x", "http://", "http://u:p@127.0.0.1/", "http://127.0.0.1/?a"} {
		r.want(api.CodeBadRequest, errorOf(OpenSource(location, nil)))
	}
	for _, change := range []func(*Release){
		func(r *Release) { r.Manifest.Name = "../slug" },
		func(r *Release) { r.Manifest.Version = "1.0.0-a/../../b" },
		func(r *Release) { r.Bytes = 1 << 40 },
	} {
		x := r.index()
		change(&x.Releases[0])
		r.want(api.CodeBadRequest, errorOf(parseIndex("index", must(json.Marshal(x)))))
	}
	r.want(api.CodeUnsupported, errorOf(parseIndex("index", []byte(`{"format":2,"serial":"new"}`))))

	large := newPackage("large", "1.0.0")
	large.Module = append(large.Module, make([]byte, api.MaxPluginModuleBytes)...)
	r.want(api.CodeBadPlugin, errorOf(large.pack()), "too large")
}

func TestFilesAsPeopleSaveThem(t *testing.T) {
	r, dir := &rig{t: t}, t.TempDir()
	key := must(GenerateKey(dir + "/k"))
	r.want(api.CodeAlreadyExists, errorOf(GenerateKey(dir+"/k")))
	if mode := must(os.Stat(dir + "/k.key")).Mode(); mode&0o077 != 0 {
		t.Errorf("the secret key has mode %v", mode)
	}
	save := func(name string, text []byte) {
		r.want(api.CodeOK, os.WriteFile(dir+"/"+name, append([]byte("\ufeff"), bytes.ReplaceAll(text, []byte("\n"), []byte("\r\n"))...), 0o600))
	}
	save("k.key", must(os.ReadFile(dir+"/k.key")))
	save("k.pub", must(os.ReadFile(dir+"/k.pub")))
	for _, got := range []PublicKey{must(ReadSecretKey(dir + "/k.key")).Public(), must(ReadPublicKey(dir + "/k.pub")), must(ReadPublicKey(string(key.Public())))} {
		if got != key.Public() {
			t.Errorf("got the key %s", got)
		}
	}
	r.want(api.CodeBadRequest, errorOf(ReadSecretKey(dir+"/k.pub")), "not a secret key")
	r.want(api.CodeBadRequest, errorOf(ReadPublicKey(dir+"/k.key")), "neither a public key")

	r.want(api.CodeBadPlugin, errorOf(ReadProject(dir)), "idb plugin new")
	save(api.ManifestFile, must(json.MarshalIndent(newPackage("a", "1.0.0").Manifest, "", " ")))
	r.want(api.CodeBadPlugin, errorOf(ReadProject(dir)), "idb plugin build")
	save(ModuleFile, []byte("(module)"))
	r.want(api.CodeBadPlugin, errorOf(ReadProject(dir)), "not a WebAssembly module")
	r.want(api.CodeOK, os.WriteFile(dir+"/"+ModuleFile, []byte("\x00asm"), 0o600))
	r.want(api.CodeOK, errorOf(ReadProject(dir)))
}

// What parses has a path inside the registry, and what verifies was signed.
func FuzzFiles(f *testing.F) {
	key, p := newKey(f), newPackage("a", "1.0.0")
	archive := must(p.pack())
	index := must(json.Marshal(Index{Format: 1, Serial: 1, Releases: []Release{{Manifest: p.Manifest, Publisher: "p", Bytes: 1}}}))
	var escaping bytes.Buffer
	w := zip.NewWriter(&escaping)
	must(w.Create("../" + api.ManifestFile))
	_ = w.Close()
	for _, seed := range [][]byte{archive, index, escaping.Bytes(), key.sign(index)} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, file []byte) {
		inside := func(m *api.PluginManifest) {
			if name := packageFile(m); !fs.ValidPath(name) || strings.Count(name, "/") != 2 || strings.Contains(name, `\`) {
				t.Errorf("%q is accepted", name)
			}
		}
		if content, _, err := verify("file", file, key.Public()); err == nil && !bytes.Equal(content, index) {
			t.Errorf("%q verifies", file)
		}
		if p, err := unpack("file", file); err == nil {
			inside(&p.Manifest)
		}
		if x, err := parseIndex("file", file); err == nil {
			for _, r := range x.Search() {
				inside(&r.Manifest)
			}
		}
	})
}
