// Command sbom prints the software bill of materials of an idb binary as CycloneDX JSON.
//
//	sbom BINARY VERSION DASHBOARD
//
// It lists the Go modules in the binary's build information, and the npm packages that are bundled into
// the dashboard, whose source folder is DASHBOARD. The same inputs give the same output.
package main

import (
	"compress/gzip"
	"crypto/sha256"
	"debug/buildinfo"
	"encoding/base64"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"strings"
)

type object = map[string]any

func main() {
	err := errors.New("usage: sbom BINARY VERSION DASHBOARD")
	if len(os.Args) == 4 {
		err = write(os.Stdout, os.Args[1], os.Args[2], os.Args[3])
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "sbom:", err)
		os.Exit(1)
	}
}

func write(w io.Writer, binary, version, dashboard string) error {
	info, err := buildinfo.ReadFile(binary)
	if err != nil {
		return err
	}
	content, err := os.ReadFile(binary)
	if err != nil {
		return err
	}
	idb := component("golang", info.Main.Path, version)
	sum := sha256.Sum256(content)
	idb["type"], idb["hashes"] = "application", hashes("SHA-256", sum[:])

	components := []object{component("golang", "stdlib", strings.TrimPrefix(strings.Fields(info.GoVersion)[0], "go"))}
	for _, m := range info.Deps {
		if m.Replace != nil {
			m = m.Replace
		}
		components = append(components, component("golang", m.Path, m.Version))
	}
	bundled, err := bundledPackages(dashboard)
	if err != nil {
		return err
	}
	components = append(components, bundled...)
	var refs []any
	for _, c := range components {
		refs = append(refs, c["bom-ref"])
	}
	enc := json.NewEncoder(w)
	enc.SetIndent("", "  ")
	return enc.Encode(object{
		"bomFormat": "CycloneDX", "specVersion": "1.6", "version": 1,
		"metadata":     object{"component": idb},
		"components":   components,
		"dependencies": []object{{"ref": idb["bom-ref"], "dependsOn": refs}},
	})
}

var purlEscapes = strings.NewReplacer("@", "%40", "+", "%2B")

func component(ecosystem, name, version string) object {
	purl := fmt.Sprintf("pkg:%s/%s@%s", ecosystem, purlEscapes.Replace(name), purlEscapes.Replace(version))
	return object{"type": "library", "name": name, "version": version, "purl": purl, "bom-ref": purl}
}

func hashes(algorithm string, sum []byte) []object {
	return []object{{"alg": algorithm, "content": hex.EncodeToString(sum)}}
}

// noticeHeading matches a package's heading in the license notices of the built dashboard.
var noticeHeading = regexp.MustCompile(`(?m)^## (\S+) - (\S+) \(`)

// bundledPackages describes the packages of the lock file that the dashboard's license notices name. The
// others are build and test tools, which are not shipped.
func bundledPackages(dashboard string) (all []object, err error) {
	var lock struct {
		Packages map[string]struct{ Version, Integrity, License string }
	}
	text, err := os.ReadFile(filepath.Join(dashboard, "web", "package-lock.json"))
	if err != nil {
		return nil, err
	}
	if err := json.Unmarshal(text, &lock); err != nil {
		return nil, fmt.Errorf("package-lock.json: %w", err)
	}
	notices, err := readGzip(filepath.Join(dashboard, "built", "licenses.md.gz"))
	if err != nil {
		return nil, err
	}
	for _, heading := range noticeHeading.FindAllStringSubmatch(notices, -1) {
		name, version := heading[1], heading[2]
		locked := lock.Packages["node_modules/"+name]
		if locked.Version != version {
			return nil, fmt.Errorf("the dashboard contains %s %s, but the lock file has version %q (run make dashboard)", name, version, locked.Version)
		}
		c := component("npm", name, version)
		if locked.License != "" {
			c["licenses"] = []object{{"expression": locked.License}}
		}
		if sum, err := base64.StdEncoding.DecodeString(strings.TrimPrefix(locked.Integrity, "sha512-")); err == nil && len(sum) > 0 {
			c["hashes"] = hashes("SHA-512", sum)
		}
		all = append(all, c)
	}
	if len(all) == 0 {
		return nil, errors.New("the dashboard's license notices name no package")
	}
	return all, nil
}

func readGzip(path string) (string, error) {
	f, err := os.Open(path)
	if err != nil {
		return "", err
	}
	defer f.Close()
	r, err := gzip.NewReader(f)
	if err != nil {
		return "", fmt.Errorf("%s: %w", path, err)
	}
	text, err := io.ReadAll(r)
	return string(text), err
}
