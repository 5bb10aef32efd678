package registry

import (
	"archive/zip"
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"strings"

	"github.com/impossibledb/idb/client/api"
)

// ModuleFile is the built module in a project and in a package, beside api.ManifestFile.
const ModuleFile = "plugin.wasm"

const (
	readmeFile     = "README.md"
	maxReadmeBytes = 256 << 10

	packageSuffix   = ".idbpkg"
	maxPackageBytes = api.MaxPluginModuleBytes + 1<<20
)

// Package is a plugin as it is distributed.
type Package struct {
	Manifest api.PluginManifest
	Module   []byte
	Readme   string // may be empty

	signer PublicKey // of a verified package
}

// ReadProject reads a plugin from its directory. The module must have been built.
func ReadProject(dir string) (*Package, error) { return readPackage(dir, os.DirFS(dir)) }

// unpack parses the content of a package file. It reads three names, and extracts nothing to disk.
func unpack(name string, archive []byte) (*Package, error) {
	files, err := zip.NewReader(bytes.NewReader(archive), int64(len(archive)))
	if err != nil {
		return nil, api.Refuse(api.CodeBadPlugin, "%s is not a package: %v", name, err)
	}
	return readPackage(name, files)
}

func readPackage(where string, files fs.FS) (*Package, error) {
	read := func(name string, limit int64) ([]byte, error) {
		f, err := files.Open(name)
		if err != nil {
			return nil, err
		}
		return readAtMost(f, limit)
	}
	failed := func(name string, err error) error {
		if errors.Is(err, fs.ErrNotExist) {
			hint := map[string]string{api.ManifestFile: "idb plugin new creates a project", ModuleFile: "build it with idb plugin build"}
			err = fmt.Errorf("it does not exist (%s)", hint[name])
		}
		return api.Refuse(api.CodeBadPlugin, "%s/%s: %v", strings.TrimSuffix(where, "/"), name, err)
	}
	text, err := read(api.ManifestFile, api.MaxManifestBytes)
	if err != nil {
		return nil, failed(api.ManifestFile, err)
	}
	manifest, err := api.ParseManifest(text)
	if err == nil {
		err = checkPath(manifest)
	}
	if err != nil {
		return nil, failed(api.ManifestFile, err)
	}
	p := &Package{Manifest: *manifest}
	if p.Module, err = read(ModuleFile, api.MaxPluginModuleBytes); err == nil && !bytes.HasPrefix(p.Module, []byte("\x00asm")) {
		err = errors.New("it is not a WebAssembly module")
	}
	if err != nil {
		return nil, failed(ModuleFile, err)
	}
	if text, err = read(readmeFile, maxReadmeBytes); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, failed(readmeFile, err)
	}
	p.Readme = string(bytes.TrimPrefix(text, byteOrderMark))
	return p, nil
}

// pack returns the content of a package file, which depends only on the package.
func (p *Package) pack() ([]byte, error) {
	manifest, err := json.Marshal(&p.Manifest)
	if err != nil {
		return nil, err
	}
	var archive bytes.Buffer
	w := zip.NewWriter(&archive)
	names := []string{api.ManifestFile, ModuleFile, readmeFile}
	for i, content := range [][]byte{manifest, p.Module, []byte(p.Readme)} {
		f, err := w.Create(names[i])
		if err == nil {
			_, err = f.Write(content)
		}
		if err != nil {
			return nil, err
		}
	}
	if err := w.Close(); err != nil {
		return nil, err
	}
	_, err = unpack("the new package", archive.Bytes())
	return archive.Bytes(), err
}

// Needs returns all capabilities that a manifest needs with some settings, and those that the installed
// release, which may be nil, lacks. An upgrade keeps the settings that it does not name.
func Needs(m *api.PluginManifest, settings []api.PluginValue, installed *api.PluginRelease) (all, more api.PluginCapabilities, err error) {
	var values []api.PluginValue
	if installed == nil {
		installed = &api.PluginRelease{}
	}
	for _, v := range installed.Settings {
		s := m.Setting(v.Name)
		if s == nil || v.Secret && !s.Secret {
			continue
		}
		if v.Secret { // its value is hidden, and no capability can depend on it
			if v.Value = "0"; s.Type == "boolean" {
				v.Value = "true"
			}
		}
		values = append(values, v)
	}
	all, err = m.Needs(append(values, settings...))
	return all, all.Without(installed.Grant), err
}
