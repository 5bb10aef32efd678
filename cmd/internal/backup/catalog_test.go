package backup

import (
	"fmt"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
)

// Backups without revisions, as earlier releases wrote them, restore the catalog of the earlier
// backup, name every difference, and never restore a TTL index that may not have existed.
func TestCatalogWithoutRevisions(t *testing.T) {
	index := func(name string, ttl time.Duration) client.IndexInfo {
		return client.IndexInfo{Index: client.Index{Name: name, Fields: []string{name}, Expire: ttl != 0, ExpireAfter: ttl}}
	}
	w, s := newWorld(t), OpenDir(t.TempDir())
	users := w.create("users")
	w.settings.RetentionSeconds = 100
	w.indexes = []client.IndexInfo{index("same", 0), index("sameTTL", time.Hour), index("dropped", 0), index("droppedTTL", time.Hour), index("shortened", time.Hour)}
	if _, err := Create(t.Context(), w, s, CreateOptions{}); err != nil {
		t.Fatal(err)
	}
	for i := range 8 {
		w.write(users, "ada", i)
	}
	between := client.Timestamp(w.now)
	w.settings.RetentionSeconds = 200
	w.indexes = []client.IndexInfo{index("same", 0), index("sameTTL", time.Hour), index("added", 0), index("addedTTL", time.Hour), index("shortened", time.Second)}
	if _, err := Create(t.Context(), w, s, CreateOptions{}); err != nil {
		t.Fatal(err)
	}
	to, said := newTarget(), ""
	if _, err := Restore(t.Context(), s, to, RestoreOptions{At: between, Say: func(f string, a ...any) { said += fmt.Sprintf(f+"\n", a...) }}); err != nil {
		t.Fatal(err)
	}
	if want := []string{"same", "sameTTL", "dropped"}; !slices.Equal(to.indexes, want) || to.settings.RetentionSeconds != 100 {
		t.Errorf("indexes %q, want %q; settings %+v", to.indexes, want, to.settings)
	}
	for _, what := range []string{"index dropped", "index droppedTTL", "index added", "index addedTTL", "index shortened", "cluster settings"} {
		if !strings.Contains(said, what+" changed") {
			t.Errorf("%s is not named in:\n%s", what, said)
		}
	}
}

// A cluster that keeps its own settings names every one of the backup's that differs.
func TestEverySettingIsNamed(t *testing.T) {
	for i := range reflect.TypeFor[client.Settings]().NumField() {
		from, said := &Copy{Operations: &Operations{}}, ""
		switch f := reflect.ValueOf(&from.Settings).Elem().Field(i); {
		case f.CanUint():
			f.SetUint(uint64(api.OpenPortsRefused))
		case f.Kind() == reflect.Bool:
			f.SetBool(true)
		case f.Type() == reflect.TypeFor[client.UserLimits]():
			f.Set(reflect.ValueOf(client.UserLimits{Rate: 1}))
		case f.Type() == reflect.TypeFor[client.UserQuotas]():
			f.Set(reflect.ValueOf(client.UserQuotas{Jobs: 1}))
		default:
			t.Fatalf("a setting of the type %s", f.Type())
		}
		err := restoreSettings(t.Context(), newTarget(), from, &client.Topology{}, false, func(f string, a ...any) { said += fmt.Sprintf(f+"\n", a...) })
		if err != nil || strings.Count(said, "not restored") != 1 {
			t.Errorf("%+v: %v:\n%s", from.Settings, err, said)
		}
	}
}

// A cluster with its own users rejects limits for roles that it lacks, which must not stop the restore.
func TestLimitsOfUnknownRoles(t *testing.T) {
	to, said := newTarget(), ""
	to.access = &api.AccessState{}
	from := &Copy{Operations: &Operations{}}
	from.Settings = client.Settings{RetentionSeconds: 60, Limits: client.UserLimits{Rate: 1, Roles: "member"}}
	err := restoreSettings(t.Context(), to, from, &client.Topology{}, true, func(f string, a ...any) { said += fmt.Sprintf(f+"\n", a...) })
	if err != nil || to.settings.RetentionSeconds != 60 || !strings.Contains(said, "--limited-roles") {
		t.Errorf("%+v: %v:\n%s", to.settings, err, said)
	}
}
