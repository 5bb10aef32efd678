package main

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

const module = "github.com/impossibledb/idb"

// floors is the house: a package imports its own floor or a lower one. The
// longest entry that a package lies under counts; a package under none is a
// failure, so a new folder has to find its place here.
var floors = map[string]int{
	"client":        0, // and client/doc, client/api, client/wire, client/route
	"txn/hlc":       0,
	"txn/session":   0,
	"fsm/cow":       0,
	"fsm/crypt":     0,
	"fsm/field":     0,
	"fsm/headroom":  0,
	"fsm/mutant":    0,
	"fsm/testutil":  0,
	"fsm/vfs":       0,
	"txn":           1,
	"placement":     1,
	"fsm/update":    1,
	"fsm/unique":    1,
	"fsm/query":     1,
	"fsm/validator": 1,
	"fsm/access":    1,
	"fsm/geo":       1,
	"fsm/index":     1,
	"fsm/collation": 1,
	"fsm/plan":      1,
	"fsm/merge":     1,
	"fsm/series":    1,
	"fsm":           2, // and fsm/mvcc
	"shardgroup":    3,
	"router":        4, // and router/engine

	"router/feature":         5,
	"router/protocol":        6,
	"router/routertest/link": 6,

	"docs":    7,
	"cmd":     7,
	"scripts": 7,
}

// clientThirdParty is what an application that uses the client gets with it.
// The engine, Raft and the command line must not come along.
var clientThirdParty = []string{
	"github.com/cespare/xxhash/",
	"github.com/philhofer/fwd",
	"github.com/tinylib/msgp/",
	"github.com/vmihailenco/msgpack/",
	"github.com/vmihailenco/tagparser/",
	// Logins, and the one form of a password that can be typed in several.
	"github.com/xdg-go/scram",
	"github.com/xdg-go/stringprep",
	"golang.org/x/text/transform",
	"golang.org/x/text/unicode/norm",
}

// clientOwn are the packages of this module that an application gets with the
// client: nothing that breaks the product on purpose, and nothing of the servers. fsm/field takes
// records apart.
var clientOwn = []string{"client", "txn/hlc", "txn/session", "fsm/field"}

// replicated are the packages that hold replicated state and decide on it. What
// they do follows from what they are given, so none of them may reach a network.
var replicated = []string{"txn", "placement", "fsm", "shardgroup/leader"}

// listed is a package as `go list` tells it.
type listed struct {
	ImportPath string
	Standard   bool
	Imports    []string
	Deps       []string
}

func TestFloors(t *testing.T) {
	pkgs := goList(t)
	for _, fault := range append(floorFaults(pkgs), networkFaults(pkgs)...) {
		t.Error(fault)
	}
	if len(pkgs) < 10 {
		t.Errorf("go list found %d packages: the test is not looking at the whole module", len(pkgs))
	}
	for _, p := range pkgs {
		if p.ImportPath == module+"/cmd/internal/transfer" && slices.Contains(p.Imports, "github.com/urfave/cli/v2") {
			t.Error("package transfer must not read flags")
		}
	}
}

// registered matches what a feature registers: kinds of requests, policies and jobs, and catalog changes.
var registered = regexp.MustCompile(`\bapi\.(Kind|Policy|Job|Alter)[A-Z]\w*\b`)

// The engine's own package mentions nothing that a feature registers, and each feature has a package comment.
func TestEngineNamesNoFeature(t *testing.T) {
	mentions := func(pattern string) map[string]string {
		names := map[string]string{}
		files, _ := filepath.Glob(pattern)
		for _, file := range files {
			text, err := os.ReadFile(file)
			if err != nil {
				t.Fatal(err)
			}
			for _, name := range registered.FindAllString(string(text), -1) {
				if !strings.HasSuffix(file, "_test.go") && name != "api.AlterAction" {
					names[name] = file
				}
			}
		}
		return names
	}
	inEngine, inFeatures := mentions("../../router/engine/*.go"), mentions("../../router/feature/*/feature.go")
	if len(inEngine) < 50 || len(inFeatures) < 20 {
		t.Fatalf("found %d names in the engine, and %d in features", len(inEngine), len(inFeatures))
	}
	for name, file := range inFeatures {
		if inEngine[name] != "" {
			t.Errorf("%s registers %s, which %s names", file, name, inEngine[name])
		}
		if _, err := os.Stat(filepath.Join(filepath.Dir(file), "doc.go")); err != nil {
			t.Error(err)
		}
	}
}

// TestFloorsCatches plants one fault of each kind.
func TestFloorsCatches(t *testing.T) {
	for _, tc := range []struct {
		name string
		pkg  listed
		want string
	}{
		{"upwards", listed{ImportPath: module + "/placement", Imports: []string{module + "/shardgroup"}},
			"placement (floor 1) imports shardgroup (floor 3): a package imports its own floor or a lower one"},
		{"deep upwards", listed{ImportPath: module + "/fsm/update", Imports: []string{module + "/fsm/mvcc"}},
			"fsm/update (floor 1) imports fsm/mvcc (floor 2): a package imports its own floor or a lower one"},
		{"engine to feature", listed{ImportPath: module + "/router/engine/exec", Imports: []string{module + "/router/feature/views"}},
			"router/engine/exec (floor 4) imports router/feature/views (floor 5): a package imports its own floor or a lower one"},
		{"feature to protocol", listed{ImportPath: module + "/router/feature/cdc", Imports: []string{module + "/router/protocol/mongo"}},
			"router/feature/cdc (floor 5) imports router/protocol/mongo (floor 6): a package imports its own floor or a lower one"},
		{"homeless", listed{ImportPath: module + "/util"},
			"util has no floor: give it one in cmd/idb/floors_test.go"},
		{"client out of its floor", listed{ImportPath: module + "/client", Imports: []string{module + "/placement"}},
			"client (floor 0) imports placement (floor 1): a package imports its own floor or a lower one"},
		{"client's luggage", listed{ImportPath: module + "/client/route", Deps: []string{"fmt", "github.com/hashicorp/raft"}},
			"client/route brings github.com/hashicorp/raft into every application: package client and below depend on encoders and hashes only"},
		{"client breaks itself", listed{ImportPath: module + "/client", Imports: []string{module + "/fsm/mutant"}, Deps: []string{module + "/fsm/mutant"}},
			"client brings fsm/mutant into every application: of this module package client and below depend on themselves, txn/hlc, txn/session and fsm/field only"},
		{"allowed", listed{ImportPath: module + "/client", Imports: []string{module + "/client/wire", module + "/txn/hlc", "fmt"}, Deps: []string{"fmt", "github.com/tinylib/msgp/msgp"}}, ""},
		{"same floor", listed{ImportPath: module + "/fsm", Imports: []string{module + "/fsm/mvcc", module + "/fsm/vfs"}}, ""},
	} {
		t.Run(tc.name, func(t *testing.T) {
			if got := strings.Join(floorFaults([]listed{tc.pkg}), "\n"); got != tc.want {
				t.Errorf("got  %q\nwant %q", got, tc.want)
			}
		})
	}
}

// TestNetworkCatches plants an import of its own, and one by way of another package.
func TestNetworkCatches(t *testing.T) {
	pkgs := []listed{
		{ImportPath: module + "/fsm/update", Imports: []string{"fmt", "net"}, Deps: []string{"fmt", "net"}},
		{ImportPath: module + "/txn", Imports: []string{module + "/client/doc"}, Deps: []string{module + "/client/doc", module + "/client/wire", "net"}},
		{ImportPath: module + "/client/doc", Imports: []string{module + "/client/wire"}},
		{ImportPath: module + "/client/wire", Imports: []string{"net"}},
		{ImportPath: module + "/fsm/vfs", Imports: []string{"github.com/cockroachdb/pebble/v2"}, Deps: []string{"github.com/cockroachdb/pebble/v2", "net"}},
	}
	want := []string{
		"fsm/update holds replicated state, and fsm/update imports net",
		"txn holds replicated state, and client/doc imports client/wire",
		"txn holds replicated state, and client/wire imports net",
	}
	if got := networkFaults(pkgs); !slices.Equal(got, want) {
		t.Errorf("got  %q\nwant %q", got, want)
	}
}

// networkFaults looks at the module's own packages. The storage engine's
// dependencies are its own affair.
func networkFaults(pkgs []listed) (faults []string) {
	imports := map[string][]string{}
	for _, p := range pkgs {
		imports[p.ImportPath] = p.Imports
	}
	short := func(path string) string { return strings.TrimPrefix(path, module+"/") }
	for _, p := range pkgs {
		if !slices.ContainsFunc(replicated, func(at string) bool { return strings.HasPrefix(short(p.ImportPath)+"/", at+"/") }) {
			continue
		}
		for _, own := range append([]string{p.ImportPath}, p.Deps...) {
			for _, imp := range imports[own] {
				if imp == "net" || strings.HasPrefix(imp, "net/") || imp == module+"/client/wire" {
					faults = append(faults, fmt.Sprintf("%s holds replicated state, and %s imports %s", short(p.ImportPath), short(own), short(imp)))
				}
			}
		}
	}
	return faults
}

func floorFaults(pkgs []listed) (faults []string) {
	for _, p := range pkgs {
		name := strings.TrimPrefix(p.ImportPath, module+"/")
		floor, ok := floorOf(name)
		if !ok {
			faults = append(faults, name+" has no floor: give it one in cmd/idb/floors_test.go")
			continue
		}
		for _, imp := range p.Imports {
			other, inside := strings.CutPrefix(imp, module+"/")
			if !inside {
				continue
			}
			if f, ok := floorOf(other); ok && f > floor {
				faults = append(faults, fmt.Sprintf("%s (floor %d) imports %s (floor %d): a package imports its own floor or a lower one", name, floor, other, f))
			}
		}
		if name != "client" && !strings.HasPrefix(name, "client/") {
			continue
		}
		for _, dep := range p.Deps {
			if own, inside := strings.CutPrefix(dep, module+"/"); inside && !slices.ContainsFunc(clientOwn, func(ok string) bool { return strings.HasPrefix(own+"/", ok+"/") }) {
				faults = append(faults, name+" brings "+own+" into every application: of this module package client and below depend on themselves, txn/hlc, txn/session and fsm/field only")
			}
			host, _, _ := strings.Cut(dep, "/")
			thirdParty := strings.Contains(host, ".") && !strings.HasPrefix(dep, module+"/")
			if name == "client/migrate" && dep == "gopkg.in/yaml.v3" { // only for the applications that import it
				continue
			}
			if thirdParty && !slices.ContainsFunc(clientThirdParty, func(ok string) bool { return strings.HasPrefix(dep+"/", ok) }) {
				faults = append(faults, name+" brings "+dep+" into every application: package client and below depend on encoders and hashes only")
			}
		}
	}
	return faults
}

// floorOf finds the longest entry of floors that name is, or lies under.
func floorOf(name string) (int, bool) {
	for at := name; at != ""; at = at[:max(0, strings.LastIndexByte(at, '/'))] {
		if f, ok := floors[at]; ok {
			return f, true
		}
	}
	return 0, false
}

func goList(t *testing.T) (pkgs []listed) {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), "go", "list", "-e", "-json=ImportPath,Standard,Imports,Deps", module+"/...")
	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("go list: %v\n%s", err, stderr.Bytes())
	}
	dec := json.NewDecoder(bytes.NewReader(out))
	for {
		var p listed
		if err := dec.Decode(&p); errors.Is(err, io.EOF) {
			return pkgs
		} else if err != nil {
			t.Fatalf("go list: %v", err)
		}
		pkgs = append(pkgs, p)
	}
}
