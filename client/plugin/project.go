// Package plugin has the source that a new plugin project starts with: a template, and the guest library of
// its language. The libraries are in go/idb, rust and assemblyscript, and complete plugins in examples.
package plugin

import (
	"embed"
	"io/fs"
	"slices"
	"strings"
)

//go:embed all:templates go/idb/host_wasip1.go go/idb/value.go rust/Cargo.toml rust/src assemblyscript
var sources embed.FS

// Languages are those that have a guest library.
var Languages = []string{"go", "rust", "assemblyscript"}

// Project returns the files of a new project by their slash-separated paths, or nil for an unknown language.
// The library is copied to the directory idb.
func Project(language, name string) map[string]string {
	if !slices.Contains(Languages, language) {
		return nil
	}
	library := language
	if language == "go" {
		library = "go/idb"
	}
	files := map[string]string{}
	for from, to := range map[string]string{"templates/common": "", "templates/" + language: "", library: "idb/"} {
		// Embedded files cannot fail to be read.
		_ = fs.WalkDir(sources, from, func(path string, entry fs.DirEntry, _ error) error {
			if text, _ := sources.ReadFile(path); !entry.IsDir() {
				// The suffix hides a template from the tools of this repository.
				path = to + strings.TrimSuffix(path[len(from)+1:], ".tmpl")
				files[path] = strings.ReplaceAll(string(text), "PLUGIN_NAME", name)
			}
			return nil
		})
	}
	return files
}
