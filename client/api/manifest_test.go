package api

import (
	"strings"
	"testing"
)

const sampleManifest = `{"name": "counts", "version": "1.2.3", "abi": 1,
	"hooks": [{"name": "check", "collection": "$checked"}],
	"triggers": [{"name": "count", "collection": "$source"}],
	"settings": [{"name": "source", "required": true}, {"name": "checked", "type": "list"}, {"name": "step", "type": "number", "default": "1"}],
	"capabilities": {"write": ["totals.*"], "hosts": ["example.org"]}}`

func TestManifestMistakes(t *testing.T) {
	for _, tc := range []struct{ old, text, want string }{
		{`"counts"`, `"Counts"`, "invalid plugin name"},
		{`"1.2.3"`, `"1.2"`, "invalid version"},
		{`"abi": 1`, `"abi": 2`, "ABI version 2"},
		{`"abi": 1`, `"abi": 1, "hook": []`, `unknown field "hook"`},
		{`"default": "1"`, `"default": 1`, "line 4: settings.default must be a string"},
		{`"default": "1"`, `"default": "one"`, "step must be a number"},
		{`"$source"`, `"$sauce"`, "must name a setting"},
		{`"required": true`, `"secret": true`, "not secret"},
		{`"$source"`, `"shop.*"`, "must name one collection"},
		{`, "collection": "$source"`, ``, "need a collection"},
		{`"totals.*"`, `"system.sessions"`, "a user's collection"},
		{`"example.org"`, `"https://example.org"`, "without a scheme"},
		{`"hooks":`, `"hooks"`, "line 2"},
		{`]}}`, `]}} {}`, "text after its end"},
		{`{"name": "counts"`, "\xff\xfe{\x00", "UTF-8"},
	} {
		_, err := ParseManifest([]byte(strings.Replace(sampleManifest, tc.old, tc.text, 1)))
		if CodeOf(err) != CodeBadPlugin || !strings.Contains(err.Error(), tc.want) {
			t.Errorf("%s: got %v, want %q", tc.text, err, tc.want)
		}
	}
}

func TestManifestNeeds(t *testing.T) {
	m, err := ParseManifest([]byte("\ufeff" + strings.ReplaceAll(sampleManifest, "\n", "\r\n")))
	if err != nil {
		t.Fatal(err)
	}
	needs, err := m.Needs([]PluginValue{{Name: "source", Value: "posts"}, {Name: "checked", Value: "b, a,"}})
	if want := "read a, b, posts; write a, b, totals.*; call example.org"; err != nil || needs.String() != want {
		t.Errorf("got %s, %v, want %s", needs, err, want)
	}
	if got, want := needs.Without(PluginCapabilities{Read: []string{"*"}, Write: []string{"a", "totals.x"}}).String(), "write b, totals.*; call example.org"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
	all := PluginCapabilities{Read: []string{"*"}}
	if !all.Allows(RightRead, "a") || all.Allows(RightWrite, "a") || all.Allows(RightRead, SessionRecords) || all.Allows(RightRead, "a#") {
		t.Error("read on * is not exactly the users' collections")
	}
	for _, values := range [][]PluginValue{nil, {{Name: "source", Value: "system.links"}}, {{Name: "source", Value: "a"}, {Name: "other"}}} {
		if _, err := m.Needs(values); CodeOf(err) != CodeBadPlugin {
			t.Errorf("%v: %v", values, err)
		}
	}
}

func FuzzManifest(f *testing.F) {
	f.Add(sampleManifest, "posts")
	f.Fuzz(func(t *testing.T, text, value string) {
		m, err := ParseManifest([]byte(text))
		if err != nil {
			if CodeOf(err) != CodeBadPlugin {
				t.Fatal(err)
			}
			return
		}
		var values []PluginValue
		for _, s := range m.Settings {
			values = append(values, PluginValue{Name: s.Name, Value: value})
		}
		if needs, err := m.Needs(values); err == nil && !needs.Without(needs).None() {
			t.Errorf("%s does not cover itself", needs)
		}
	})
}
