package placement

import (
	"fmt"
	"reflect"
	"testing"

	"github.com/impossibledb/idb/client/api"
)

// Each change records the state before it, from Level4 on. The history is in snapshots, and bounded.
func TestRevisions(t *testing.T) {
	request := func(time uint64) api.RequestID { return api.RequestID{Time: time} }
	role := api.Role{Name: "clerk", Grants: []api.Grant{{Rights: api.RightRead, On: "users"}}}
	for level, want := range map[Level]string{
		Level3: "",
		Level4: "20:[] 30:[at 0] 40:[at 5] 50:3600 80:[at 5] 60:clerk=0 70:clerk=1 ",
	} {
		m, apply := journalled(t, level)
		spec := api.IndexSpec{Name: "at", Fields: []api.IndexField{{Path: "at"}}}
		apply(Command{CreateCollection: &CreateCollection{Request: request(10), Name: "users", Time: 10}})
		apply(Command{CreateIndex: &CreateIndex{Request: request(20), Collection: "users", Spec: spec}})
		apply(Command{CreateIndex: &CreateIndex{Request: request(21), Collection: "users", Spec: spec}}) // it exists
		apply(Command{ExpireIndex: &ExpireIndex{Request: request(30), Collection: "users", Name: "at", After: 5}})
		apply(Command{SetAudit: &SetAudit{Request: request(1), Collection: "users", Audit: api.AuditReads}, By: "ada", At: 40})
		apply(Command{SetSettings: &SetSettings{Request: request(50), Settings: api.Settings{RetentionSeconds: 7}}})
		apply(Command{SetAccess: &SetAccess{AccessRequest: api.AccessRequest{RequestID: request(60), Change: api.AccessSetRole, Role: role}}})
		apply(Command{SetAccess: &SetAccess{AccessRequest: api.AccessRequest{RequestID: request(70), Change: api.AccessDropRole, Role: role}}})
		apply(Command{DropCollection: &DropCollection{Request: request(80), Name: "users"}})
		got := ""
		for _, r := range append(m.View().Revisions(0, false).List, m.View().Revisions(0, true).List...) {
			switch r.Kind {
			case api.RevisionCollection:
				indexes := []string{}
				for _, x := range r.Indexes {
					indexes = append(indexes, fmt.Sprint(x.Spec.Name, " ", x.Spec.ExpireAfter))
				}
				got += fmt.Sprintf("%d:%v ", r.Time, indexes)
			case api.RevisionSettings:
				got += fmt.Sprintf("%d:%d ", r.Time, r.Settings.RetentionSeconds)
			default:
				got += fmt.Sprintf("%d:%s=%d ", r.Time, r.Name, len(r.Access.Roles))
			}
		}
		if got != want {
			t.Errorf("level %d: %q, want %q", level, got, want)
		}
		snapshot, err := m.Snapshot()
		if err != nil {
			t.Fatal(err)
		}
		other := NewMachine()
		if err := other.Restore(snapshot); err != nil || !reflect.DeepEqual(other.View().History, m.View().History) {
			t.Errorf("level %d: restored is %+v, %v", level, other.View().History, err)
		}
		for n := range uint64(maxRevisions) {
			apply(Command{SetSettings: &SetSettings{Request: request(1000 + n), Settings: api.Settings{RetentionSeconds: 10 + n}}})
		}
		if all := m.View().Revisions(0, false); level == Level4 && (len(all.List) != maxRevisions || all.From != 80) {
			t.Errorf("%d revisions after %d", len(all.List), all.From)
		}
	}
}

func FuzzRevision(f *testing.F) {
	s := emptyState()
	s.Users = []User{{User: api.User{Name: "ada", Roles: []string{"admin"}}}}
	s.Collections = NewCollections(Collection{ID: 1, Name: "c", Indexes: []Index{{Spec: api.IndexSpec{Name: "a", Fields: []api.IndexField{{Path: "a"}}}}}})
	for _, parts := range []map[string]string{s.settingsPart(""), s.accessParts(""), s.collectionPart("c")} {
		for _, record := range parts {
			f.Add(record)
		}
	}
	f.Fuzz(func(t *testing.T, record string) {
		if r, err := decodeRevision(revision{1, record}); err == nil && len(r.Access.Users) != len(r.Access.Credentials) {
			t.Errorf("%+v", r)
		}
	})
}

// A setting that revisions did not record would be reset by a point-in-time restore.
func TestRevisionHasEverySetting(t *testing.T) {
	s := emptyState()
	var fill func(reflect.Value)
	fill = func(v reflect.Value) {
		switch v.Kind() {
		case reflect.Struct:
			for _, f := range v.Fields() {
				fill(f)
			}
		case reflect.Bool:
			v.SetBool(true)
		case reflect.String:
			v.SetString("a")
		default:
			v.SetUint(1)
		}
	}
	fill(reflect.ValueOf(&s.Settings).Elem())
	for _, record := range s.settingsPart("") {
		if r, err := decodeRevision(revision{1, record}); err != nil || r.Settings != s.Settings {
			t.Errorf("%+v became %+v, %v", s.Settings, r.Settings, err)
		}
	}
}
