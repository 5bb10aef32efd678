package placement

import (
	"reflect"
	"testing"

	"github.com/impossibledb/idb/client/api"
)

func TestPluginFencesItsHooks(t *testing.T) {
	s := &State{ClusterID: "c", Level: Level4, Groups: []Group{{ID: 1}}, Collections: NewCollections(Collection{ID: 1, Name: "hooked"}, Collection{ID: 2, Name: "other"})}
	set := func(p Plugin, remove bool, want api.Code) {
		t.Helper()
		c, err := DecodeCommand(Command{SetPlugin: &SetPlugin{Request: api.RequestID{Time: 1}, Remove: remove, Plugin: p}}.Encode())
		if err != nil {
			t.Fatal(err)
		}
		if r := s.step(c); r.Code != want {
			t.Fatalf("got %+v, want code %d", r, want)
		}
	}
	p := Plugin{PluginInfo: api.PluginInfo{Name: "p"}, Hooked: []string{"hooked"}, Feeds: []TriggerFeed{{"t", "other", 7}}}
	p.Current.Settings = []api.PluginValue{{Name: "key", Value: "v", Secret: true}}
	set(p, false, api.CodeOK)
	set(p, false, api.CodeVersionConflict)
	decoded, err := decodeState(encodeState(s))
	if err != nil || !reflect.DeepEqual(decoded.Plugins, s.Plugins) {
		t.Fatalf("decoded %+v, %v", decoded, err)
	}
	hooked, other := decoded.Collections.named("hooked"), decoded.Collections.named("other")
	if !hooked.Hooked || len(hooked.Unheard) != 1 || other.Hooked || other.Epoch != 0 {
		t.Errorf("after the installation: %+v and %+v", hooked, other)
	}
	set(Plugin{PluginInfo: p.PluginInfo, Revision: s.Plugin("p").Revision}, true, api.CodeOK)
	if now := s.Collections.named("hooked"); now.Hooked || now.Epoch <= hooked.Epoch || s.Plugins != nil {
		t.Errorf("after the removal: %+v", now)
	}
	set(p, true, api.CodePluginNotFound)
}
