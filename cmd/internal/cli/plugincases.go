package cli

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/urfave/cli/v2"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/cmd/internal/display"
	"github.com/impossibledb/idb/cmd/internal/exit"
	"github.com/impossibledb/idb/cmd/internal/node"
	"github.com/impossibledb/idb/cmd/internal/registry"
	"github.com/impossibledb/idb/router/feature/plugins/wasm"
)

const (
	pluginCasesFile = "cases.json"
	// pluginCaseTimeout is generous, because a case may have to wait for the module to be compiled.
	pluginCaseTimeout = 2 * time.Minute
)

func (a *app) pluginTestCommand() *cli.Command {
	return &cli.Command{
		Name: "test", ArgsUsage: "[DIRECTORY]", Usage: "build a plugin, and run its test cases against a temporary database",
		Description: `Installs the plugin with all capabilities that it needs, and runs cases.json in order:

  {"settings": {"collections": "posts"}, "cases": [
    {"function": "slug", "input": ["Hello, World"], "returns": "hello-world"},
    {"put": "posts", "id": "a", "document": {"email": "nobody"}, "fails": "not an e-mail address"},
    {"get": "posts", "id": "a", "returns": null}]}

A case is a function, procedure or merge with an input, or a put, delete or get with an id.
A get first waits for the triggers. See docs/writing-plugins.md.

Exit code 0: all cases pass. 1: some fail.

Examples:
  idb plugin test ./slug`,
		Action: a.pluginTest,
	}
}

// pluginCase is one case of idb plugin test.
type pluginCase struct {
	Name                       string
	Function, Procedure, Merge string // the name of a handler
	Put, Delete, Get           string // the name of a collection
	Input, ID, Document        jsonValue
	Returns                    jsonValue
	Fails                      *string // a part of the error message

	action string // as in "function slug"
	id     string
}

func parsePluginCases(raw doc.Raw) (settings []api.PluginValue, cases []pluginCase, err error) {
	var file struct {
		Settings map[string]string
		Cases    []json.RawMessage
	}
	if err := decodeKnown(display.JSON(raw), &file); err != nil {
		return nil, nil, err
	}
	if len(file.Cases) == 0 {
		return nil, nil, errors.New(`there are no cases (expected {"cases": […]})`)
	}
	cases = make([]pluginCase, len(file.Cases))
	for i, text := range file.Cases {
		if err := cases[i].parse(text); err != nil {
			return nil, nil, fmt.Errorf("case %d: %w", i+1, err)
		}
	}
	for name, value := range file.Settings {
		settings = append(settings, api.PluginValue{Name: name, Value: value})
	}
	return settings, cases, nil
}

func (t *pluginCase) parse(text []byte) (err error) {
	if err := decodeKnown(text, t); err != nil {
		return err
	}
	actions := 0
	for verb, name := range map[string]string{"function": t.Function, "procedure": t.Procedure, "merge": t.Merge, "put": t.Put, "delete": t.Delete, "get": t.Get} {
		if name != "" {
			t.action, actions = verb+" "+name, actions+1
		}
	}
	onDocument := t.Put+t.Delete+t.Get != ""
	switch {
	case actions != 1:
		return errors.New("it needs exactly one of function, procedure, merge, put, delete and get")
	case onDocument != (t.ID != nil) || onDocument && t.Input != nil:
		return errors.New("put, delete and get need an id, and only the others take an input")
	case (t.Put != "") != (t.Document != nil):
		return errors.New("put needs a document, and no other case takes one")
	case t.Function != "" && t.Input != nil && doc.Raw(t.Input).Kind() != doc.KindArray:
		return errors.New("the input of a function is the array of its arguments")
	case t.Returns != nil && (t.Fails != nil || t.Put+t.Delete != ""):
		return errors.New("a put, a delete and a case that fails return nothing")
	case onDocument:
		t.id, err = doc.IDOf(doc.Raw(t.ID))
	}
	return err
}

// verdict returns how an outcome differs from the expectation, or "".
func (t *pluginCase) verdict(result doc.Raw, err error) string {
	switch {
	case err != nil && t.Fails == nil:
		return err.Error()
	case err != nil && !strings.Contains(err.Error(), *t.Fails):
		return fmt.Sprintf("the error is %q, expected %q", err, *t.Fails)
	case err == nil && t.Fails != nil:
		return fmt.Sprintf("it succeeds, expected the error %q", *t.Fails)
	case t.Returns != nil && doc.Compare(result, doc.Raw(t.Returns)) != 0:
		return fmt.Sprintf("it returns %s, expected %s", display.JSON(result), display.JSON(doc.Raw(t.Returns)))
	}
	return ""
}

func (a *app) pluginTest(c *cli.Context) (err error) {
	dir := cmp.Or(c.Args().First(), ".")
	p, err := a.buildPlugin(c.Context, dir)
	if err != nil {
		return err
	}
	file := filepath.Join(dir, pluginCasesFile)
	raw, err := a.inputFrom(c, "", file)
	if err != nil {
		return err
	}
	settings, cases, err := parsePluginCases(raw)
	if err != nil {
		return exit.Refusedf("%s: %w", file, err)
	}
	spec := api.PluginSpec{Manifest: p.Manifest, Module: p.Module, Settings: settings}
	if spec.Grant, err = p.Manifest.Needs(settings); err != nil {
		return exit.Refusedf("the settings of %s: %s", file, exit.OneLine(err))
	}

	data, err := os.MkdirTemp("", "idb-plugin-test.")
	if err != nil {
		return exit.With(exit.Start, fmt.Errorf("cannot create a temporary directory: %w", exit.Bare(err)))
	}
	defer os.RemoveAll(data)
	dev, err := node.StartDev(c.Context, node.DevConfig{Dir: data}, hclog.NewNullLogger())
	if err != nil {
		return exit.With(exit.Start, err)
	}
	defer func() { err = cmp.Or(err, dev.Shutdown(context.WithoutCancel(c.Context))) }()
	db, err := client.Dial(c.Context, dev.Addrs()[0])
	if err != nil {
		return err
	}
	defer db.Close()
	run := pluginTestRun{db: db, spec: spec}
	return a.runPluginCases(c.Context, &run, cases)
}

func (a *app) runPluginCases(ctx context.Context, run *pluginTestRun, cases []pluginCase) error {
	if err := run.install(ctx); err != nil {
		return err
	}
	failed := 0
	for i, t := range cases {
		result, err := run.perform(ctx, &t)
		if ctx.Err() != nil {
			return ctx.Err()
		}
		if miss := t.verdict(result, err); miss != "" {
			failed++
			a.say("%s", registry.Printable(fmt.Sprintf("FAIL case %d (%s): %s", i+1, cmp.Or(t.Name, t.action), miss)))
		}
	}
	passed := len(cases) - failed
	if err := run.awaitTriggers(ctx); err != nil {
		failed++
		a.say("FAIL %s", registry.Printable(err.Error()))
	}
	if failed > 0 {
		lines, _, _ := run.db.PluginLogs(ctx, run.spec.Manifest.Name, 0) // the failures matter more
		for _, line := range lines {
			a.say("%s", registry.Printable("log of "+line.Handler+": "+line.Message))
		}
	}
	a.say("%d passed, %d failed", passed, failed)
	if failed > 0 {
		return &exit.Said{Code: exit.Fault}
	}
	return nil
}

// pluginTestRun is a plugin in its temporary database.
type pluginTestRun struct {
	db   *client.DB
	spec api.PluginSpec
}

// pluginTestInput has the one document on which functions are called.
const pluginTestInput = "plugin-test"

func (r *pluginTestRun) install(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, pluginCaseTimeout)
	defer cancel()
	if _, err := r.db.Collection(pluginTestInput).Put(ctx, "input", client.D{}); err != nil {
		return err
	}
	_, err := r.db.InstallPlugin(ctx, r.spec)
	return err
}

func (r *pluginTestRun) perform(ctx context.Context, t *pluginCase) (result doc.Raw, err error) {
	ctx, cancel := context.WithTimeout(ctx, pluginCaseTimeout)
	defer cancel()
	result, prefix := doc.AppendNull(nil), r.spec.Manifest.Name+"."
	input := result
	if t.Input != nil {
		input = doc.Raw(t.Input)
	}
	switch {
	case t.Function != "":
		return r.callFunction(ctx, prefix+t.Function, input)
	case t.Merge != "":
		return r.merge(ctx, t.Merge, input)
	case t.Procedure != "":
		err = r.db.Call(ctx, prefix+t.Procedure, input, &result)
	case t.Put != "":
		_, err = r.db.Collection(t.Put).Put(ctx, t.id, doc.Raw(t.Document))
	case t.Delete != "":
		_, err = r.db.Collection(t.Delete).Delete(ctx, t.id)
	default:
		if err := r.awaitTriggers(ctx); err != nil {
			return nil, err
		}
		d, err := r.db.Collection(t.Get).Get(ctx, t.id)
		if err == nil {
			result = d.Body()
		} else if !errors.Is(err, client.ErrNotFound) && !errors.Is(err, client.ErrCollectionNotFound) {
			return nil, err
		}
	}
	return result, err
}

func (r *pluginTestRun) callFunction(ctx context.Context, name string, input doc.Raw) (result doc.Raw, err error) {
	args := []any{}
	for it := input.Iter(); it.Next(); {
		args = append(args, client.D{"$literal": it.Value()})
	}
	stage := client.D{"$project": client.D{"result": client.D{"$plugin": client.D{"name": name, "args": args}}}}
	for row, err := range r.db.Collection(pluginTestInput).Aggregate(ctx, []any{stage}) {
		if err != nil {
			return nil, err
		}
		result, _ = doc.Field(row, "result")
	}
	return result, nil
}

// merge calls a merge function in a sandbox of its own, because a conflict would take two linked clusters.
func (r *pluginTestRun) merge(ctx context.Context, name string, input doc.Raw) (doc.Raw, error) {
	values := doc.D{}
	for _, s := range r.spec.Manifest.Settings {
		if value, _ := s.Value(r.spec.Settings); value != nil { // Needs has checked it
			values[s.Name] = value
		}
	}
	settings, err := doc.Marshal(values)
	if err != nil {
		return nil, err
	}
	runtime := wasm.NewRuntime(wasm.Options{})
	defer runtime.Close()
	module, err := runtime.Compile(ctx, r.spec.Module) // it shares the node's machine code
	if err != nil {
		return nil, err
	}
	result, err := module.Call(ctx, &wasm.Call{Kind: wasm.Merge, Name: name, Input: input, Settings: settings})
	return result.Value, err
}

// awaitTriggers waits until the triggers have processed all changes, or one is failing.
func (r *pluginTestRun) awaitTriggers(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, pluginCaseTimeout)
	defer cancel()
	for {
		info, err := r.db.Plugin(ctx, r.spec.Manifest.Name)
		if err != nil {
			return err
		}
		for _, t := range info.Triggers {
			if t.State == api.TriggerFailing {
				return fmt.Errorf("trigger %s is failing: %s", t.Name, t.Error)
			}
		}
		if !slices.ContainsFunc(info.Triggers, func(t api.TriggerInfo) bool { return t.LagMillis > 0 }) {
			return nil
		}
		time.Sleep(10 * time.Millisecond)
	}
}
