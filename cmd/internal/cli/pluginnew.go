package cli

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/plugin"
	"github.com/impossibledb/idb/cmd/internal/exit"
	"github.com/impossibledb/idb/cmd/internal/registry"
	"github.com/impossibledb/idb/router/feature/plugins/wasm"
)

func (a *app) pluginProjectCommands() []*cli.Command {
	return []*cli.Command{{
		Name: "new", ArgsUsage: "DIRECTORY", Usage: "create the project of a plugin",
		Description: `Writes a manifest, the source of a function and a procedure, test cases, and a copy of the
guest library. The directory must be new or empty, and gives the plugin its name.
See docs/writing-plugins.md.

Examples:
  idb plugin new ./hello --lang go`,
		Flags:  []cli.Flag{&cli.StringFlag{Name: "lang", Usage: "`LANGUAGE`: go, rust or assemblyscript"}},
		Action: a.pluginNew,
	}, {
		Name: "build", ArgsUsage: "[DIRECTORY]", Usage: "build the module of a plugin",
		Description: `Runs cargo, npm or go in the project, which is the current directory by default, and checks
the resulting plugin.wasm. A build can run any code of the project.

Examples:
  idb plugin build ./slug`,
		Action: func(c *cli.Context) error {
			dir := cmp.Or(c.Args().First(), ".")
			p, err := a.buildPlugin(c.Context, dir)
			if err == nil {
				a.say("built %s (%d bytes)", filepath.Join(dir, registry.ModuleFile), len(p.Module))
			}
			return err
		},
	}, a.pluginTestCommand()}
}

func (a *app) pluginNew(c *cli.Context) error {
	dir := c.Args().First()
	absolute, err := filepath.Abs(dir)
	if err != nil {
		return err
	}
	name := filepath.Base(absolute)
	files := plugin.Project(c.String("lang"), name)
	if files == nil {
		return exit.Usagef("%s: --lang must be one of %s", c.Command.HelpName, strings.Join(plugin.Languages, ", "))
	}
	probe := api.PluginManifest{Name: name, Version: "0.1.0", ABI: api.PluginABI, Functions: []api.PluginHandler{{Name: "f"}}}
	if err := probe.Validate(); err != nil {
		return err
	}
	entries, err := os.ReadDir(absolute)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return exit.Refusedf("%s cannot be used: %w", dir, exit.Bare(err))
	}
	if slices.ContainsFunc(entries, func(e fs.DirEntry) bool { return e.Name() != ".git" }) {
		return exit.With(exit.Conflict, errors.New(absolute+" is not empty (name a new directory)"))
	}
	for path, text := range files {
		path = filepath.Join(absolute, filepath.FromSlash(path))
		if err := cmp.Or(os.MkdirAll(filepath.Dir(path), 0o777), os.WriteFile(path, []byte(text), 0o666)); err != nil {
			return err
		}
	}
	a.say("created plugin %s in %s (idb plugin test builds and tests it)", name, dir)
	return nil
}

// buildPlugin builds a project with the toolchain that its files call for, and reads it. A project in
// another language brings its own module.
func (a *app) buildPlugin(ctx context.Context, dir string) (_ *registry.Package, err error) {
	entries, _ := os.ReadDir(dir) // ReadProject reports a missing project
	has := func(pattern string) bool {
		return slices.ContainsFunc(entries, func(e fs.DirEntry) bool {
			matches, _ := filepath.Match(pattern, e.Name())
			return matches
		})
	}
	switch {
	case !has(api.ManifestFile):
	case has("Cargo.toml"):
		err = a.buildRustPlugin(ctx, dir)
	case has("asconfig.json"):
		if !has("node_modules") {
			err = a.runToolchain(ctx, dir, a.Err, "npm", "install", "--no-audit", "--no-fund")
		}
		if err == nil {
			err = a.runToolchain(ctx, dir, a.Err, "npm", "run", "--silent", "build")
		}
	case has("*.go"):
		err = a.runToolchain(ctx, dir, a.Err, "go", "build", "-buildmode=c-shared", "-trimpath", "-buildvcs=false", "-ldflags=-s", "-o", registry.ModuleFile)
	}
	if err != nil {
		return nil, err
	}
	p, err := registry.ReadProject(dir)
	if err != nil {
		return nil, err
	}
	if err := wasm.Check(p.Module); err != nil {
		return nil, api.Refuse(api.CodeBadPlugin, "%s: %v", filepath.Join(dir, registry.ModuleFile), err)
	}
	return p, nil
}

// buildRustPlugin copies the module from wherever cargo has put it.
func (a *app) buildRustPlugin(ctx context.Context, dir string) error {
	var messages bytes.Buffer
	err := a.runToolchain(ctx, dir, &messages, "cargo", "build", "--quiet", "--release", "--target", "wasm32-unknown-unknown",
		"--message-format", "json-render-diagnostics")
	if err != nil {
		return err
	}
	var module string // dependencies come first
	for line := range bytes.Lines(messages.Bytes()) {
		var artifact struct{ Filenames []string }
		_ = json.Unmarshal(line, &artifact) // build scripts may print other lines
		for _, file := range artifact.Filenames {
			if filepath.Ext(file) == ".wasm" {
				module = file
			}
		}
	}
	if module == "" {
		return exit.Refusedf(`cargo has built no module (Cargo.toml needs crate-type = ["cdylib"] under [lib])`)
	}
	code, err := os.ReadFile(module)
	if err != nil {
		return err
	}
	return os.WriteFile(filepath.Join(dir, registry.ModuleFile), code, 0o666)
}

func (a *app) runToolchain(ctx context.Context, dir string, out io.Writer, tool string, args ...string) error {
	cmd := exec.CommandContext(ctx, tool, args...)
	cmd.Dir, cmd.Stdout, cmd.Stderr = dir, out, a.Err
	if tool == "go" {
		cmd.Env = append(cmd.Environ(), "GOOS=wasip1", "GOARCH=wasm")
	}
	switch err := cmd.Run(); {
	case ctx.Err() != nil:
		return ctx.Err()
	case errors.Is(err, exec.ErrNotFound):
		return errors.New(tool + " is needed to build this plugin, and is not in PATH")
	case err != nil:
		return exit.Refusedf("the build has failed: %s %s: %w", tool, strings.Join(args, " "), err)
	}
	return nil
}
