package cli

import (
	"archive/zip"
	"os"
	"path/filepath"
	"runtime/debug"
	"strings"
	"testing"
)

const someVulnerabilities = `
{"id":"GO-1","summary":"reads too far","affected":[{"package":{"name":"example.org/m","ecosystem":"Go"},"ranges":[{"type":"SEMVER","events":[{"introduced":"0"},{"fixed":"1.2.0"},{"introduced":"1.4.0"},{"fixed":"1.5.1"}]}]}]}
{"id":"GO-2","summary":"never ends","affected":[{"package":{"name":"stdlib","ecosystem":"Go"},"ranges":[{"type":"SEMVER","events":[{"introduced":"1.26.0"}]}]}]}
{"id":"GO-3","withdrawn":"2026-01-01","affected":[{"package":{"name":"stdlib","ecosystem":"Go"},"ranges":[{"type":"SEMVER","events":[{"introduced":"0"}]}]}]}`

func TestVulnerabilities(t *testing.T) {
	t.Parallel()
	plain, packed := filepath.Join(t.TempDir(), "list.json"), filepath.Join(t.TempDir(), "vulndb.zip")
	if err := os.WriteFile(plain, []byte(someVulnerabilities), 0o600); err != nil {
		t.Fatal(err)
	}
	f, err := os.Create(packed)
	if err != nil {
		t.Fatal(err)
	}
	z := zip.NewWriter(f)
	for name, text := range map[string]string{"ID/GO-1.json": someVulnerabilities, "index/modules.json": `[1]`} {
		w, err := z.Create(name)
		if err == nil {
			_, err = w.Write([]byte(text))
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	if err := z.Close(); err != nil {
		t.Fatal(err)
	}
	_ = f.Close()
	for _, tc := range []struct{ module, goes, want string }{
		{"v1.1.9", "go1.25.3", "example.org/m 1.2.0 or later"},
		{"v1.2.0", "go1.25.3", ""},
		{"v1.3.9", "go1.26.0 X:some", "later build of idb removes stdlib"},
		{"v1.5.0", "go1.25.3", "example.org/m 1.5.1 or later"},
		{"v1.5.1", "go1.25.3", ""},
	} {
		build := modulesOf(&debug.BuildInfo{GoVersion: tc.goes, Deps: []*debug.Module{{Path: "example.org/m", Version: tc.module}}})
		for _, file := range []string{plain, packed} {
			all, err := vulnerabilities(file, build)
			if err != nil {
				t.Fatal(err)
			}
			if got := len(all); got > 1 || (got == 1) != (tc.want != "") || got == 1 && !strings.Contains(all[0].Do, tc.want) {
				t.Errorf("%s, %s: %+v, want %q", tc.module, tc.goes, all, tc.want)
			}
		}
	}
	if _, err := vulnerabilities(os.DevNull, nil); err == nil {
		t.Error("an empty list is one")
	}
}
