// Package starter has the projects that idb init writes.
//
// A project is the union of some directories of templates, so the projects share their database files, their
// login code and their styles. No project names the SDK as a dependency: it is in no registry, so a package
// of that name there would be a stranger's. The tests in test install and run every project.
package starter

import (
	"embed"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

//go:embed all:templates
var sources embed.FS

// Template is one kind of project.
type Template struct {
	Name string
	// Commands install and run the project. One without commands needs the configuration in its README.
	Commands []string

	layers []string // directories of templates, which have no file in common
}

var npmCommands = []string{
	`npm install "$REPO"/dist/impossibledb-*.tgz`,
	"idb dev --data .idb --test-users member --http-origins http://localhost:3000 &",
	"npm run dev",
}

// Templates lists all templates, with the default first.
var Templates = []Template{
	{Name: "vite", layers: []string{"base", "list", "react", "vite"}, Commands: npmCommands},
	{Name: "next", layers: []string{"base", "list", "react", "next"}, Commands: npmCommands},
	{Name: "fastapi", layers: []string{"base", "list", "fastapi"}, Commands: []string{
		"python3 -m venv .venv",
		`.venv/bin/pip install -r requirements.txt "$REPO"/dist/impossibledb-*.whl`,
		"idb dev --data .idb --test-users member &",
		"sh dev.sh",
	}},
	{Name: "better-auth", layers: []string{"base", "better-auth"}},
}

// ErrConflict means that the directory has an entry with a name that the project needs. Nothing was written.
var ErrConflict = errors.New("nothing was written")

// Write creates the project in dir, which may exist. It never replaces a file.
func (t Template) Write(dir string) error {
	var layers []fs.FS
	var taken []string
	for _, name := range t.layers {
		// Embedded directories cannot fail to be read.
		layer, _ := fs.Sub(sources, "templates/"+name)
		entries, _ := fs.ReadDir(layer, ".")
		layers = append(layers, layer)
		for _, entry := range entries {
			_, err := os.Lstat(filepath.Join(dir, entry.Name()))
			if err == nil && !slices.Contains(taken, entry.Name()) {
				taken = append(taken, entry.Name())
			}
		}
	}
	if len(taken) > 0 {
		return fmt.Errorf("%s already has %s: %w", dir, strings.Join(taken, ", "), ErrConflict)
	}
	for _, layer := range layers {
		if err := os.CopyFS(dir, layer); err != nil {
			return fmt.Errorf("cannot write the project to %s: %w", dir, err)
		}
	}
	return nil
}
