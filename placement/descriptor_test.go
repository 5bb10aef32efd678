package placement

import (
	"reflect"
	"slices"
	"testing"

	"github.com/impossibledb/idb/client/api"
)

func descriptorCommands() []Command {
	id := func(time uint64) api.RequestID { return api.RequestID{Time: time} }
	text := api.IndexInfo{Spec: api.IndexSpec{Name: "text"}, CreatedAt: 2, Definition: []byte{3}, Unbuilt: true}
	return []Command{
		{CreateCollection: &CreateCollection{Request: id(1), Name: "c"}},
		{CreateCollection: &CreateCollection{Request: id(2), Name: "system.indexes"}},
		{CreateIndex: &CreateIndex{Request: id(3), Collection: "c", Spec: api.IndexSpec{Name: "a", Fields: []api.IndexField{{Path: "a"}}}, Time: 3, Definition: []byte{1}}},
		{CreateIndex: &CreateIndex{Request: id(4), Collection: "c", Spec: api.IndexSpec{Name: "geo"}, Time: 4, Definition: []byte{2}, Unbuilt: true}},
		{Fold: &Fold{Source: 2, Request: id(5), Indexes: []FoldedIndex{{"c", text}, {"gone", text}}, Views: []api.View{{Name: "w", On: "c"}}}},
		{SetView: &SetView{Request: id(6), View: api.View{Name: "v", On: "c", Pipeline: []byte{4}, Collation: []byte{5}}, Replace: true}},
		{SetOptions: &SetOptions{Request: id(7), Collection: "c", Options: api.CollectionOptions{RetentionSeconds: 9, RetentionVersions: 8}, Versions: true}},
		{IndexHeard: &IndexHeard{Collection: 1, Group: 1, At: 1}},
	}
}

func TestDescriptor(t *testing.T) {
	m, apply := journalled(t, Level4)
	for _, c := range descriptorCommands() {
		if back, err := DecodeCommand(c.Encode()); err != nil || !reflect.DeepEqual(back, c) {
			t.Errorf("%+v came back as %+v, %v", c, back, err)
		}
		apply(c)
	}
	c, _ := m.View().Collection("c")
	names := ""
	for _, x := range c.IndexInfos() {
		names += x.Spec.Name + " "
	}
	if names != "text a geo " || c.Version != 4 || !c.Options.Equal(api.CollectionOptions{RetentionVersions: 8}) || len(m.View().Views) != 2 {
		t.Errorf("indexes %q of %+v, views %+v", names, c, m.View().Views)
	}
	if len(c.Unheard) != 1 || c.Epoch != m.View().Epoch {
		t.Errorf("the confirmation of an earlier change counts for the last one: %+v", c)
	}
	if back, err := decodeState(encodeState(m.View().State)); err != nil || !reflect.DeepEqual(slices.Collect(back.Collections.All()), slices.Collect(m.View().Collections.All())) || !reflect.DeepEqual(back.Views, m.View().Views) {
		t.Errorf("the state came back as %+v, %v", back, err)
	}

	// A fold that comes again must not bring back what was dropped since.
	apply(Command{DropIndex: &DropIndex{Request: api.RequestID{Time: 8}, Collection: "c", Name: "text"}})
	apply(Command{SetView: &SetView{Request: api.RequestID{Time: 9}, View: api.View{Name: "w"}}})
	apply(descriptorCommands()[4])
	if c, _ = m.View().Collection("c"); len(c.Unbuilt) != 1 || m.View().ViewNamed("w") != nil {
		t.Errorf("after a second fold: %+v, views %+v", c.Unbuilt, m.View().Views)
	}
	for want, c := range map[api.Code]Command{
		api.CodeBadCollection:    {CreateCollection: &CreateCollection{Name: "v", Implicit: true}},
		api.CodeCollectionExists: {SetView: &SetView{View: api.View{Name: "c", On: "v"}, Replace: true}},
		api.CodeIndexExists:      {CreateIndex: &CreateIndex{Collection: "c", Spec: api.IndexSpec{Name: "geo", Fields: []api.IndexField{{Path: "g"}}}}},
	} {
		if _, r := m.View().Preview(c); r.Code != want {
			t.Errorf("%+v, want %s", r, want)
		}
	}
}
