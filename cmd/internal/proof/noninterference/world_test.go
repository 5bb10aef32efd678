package noninterference

import (
	"fmt"
	"math"
	"math/rand/v2"
	"runtime"
	"strings"
	"testing"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/index"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router/engine"
	"github.com/impossibledb/idb/router/engine/auth"
	. "github.com/impossibledb/idb/router/routertest"
	_ "github.com/impossibledb/idb/router/routertest/link"
	"github.com/impossibledb/idb/txn/session"
)

// variant is a way to restrict the user.
type variant struct {
	name     string
	rows     string // the filters of the user's rule, or ""
	fields   bool   // the rule has fieldRules
	prefixes bool   // the user's grants are for the IDs that begin with a or c
	version2 bool   // the policy is of that version, and has the lookup teams
	unmasked bool   // the fields that fieldRules masks are hidden, so that searches can read their index
}

const (
	ownRows    = `"read": {"owner": "$$user.id"}`
	fieldRules = `"hidden": ["secret", "notes", "level", "home", "profile.ssn", "items.cost"], "masked": ["email", {"path": "card", "keepLast": 4}], "readOnly": ["owner"]`
	user       = "corp:ada"

	version2   = `"version": 2, "lookups": {"teams": {"from": "members", "where": {"user": "$$user.id"}, "select": "team"}}, `
	sharedRows = `"read": {"$or": [{"owner": "$$user.id"}, {"team": {"$in": "$$lookup.teams"}}]}`
	operations = `"insert": {"owner": "$$user.id", "n": {"$lt": 10}}, "delete": {"owner": "$$user.id", "k": {"$ne": 0}},
		"update": {"$or": [{"old.owner": "$$user.id"}, {"new.team": {"$in": "$$lookup.teams"}, "new.n": {"$lt": 6}}]}`
)

var variants = []variant{
	{name: "owner", rows: ownRows, fields: true},
	{name: "claims", rows: `"read": {"$or": [{"owner": "$$user.id"}, {"team": {"$in": "$$user.claims.teams"}}]}, "write": {"owner": "$$user.id"}`, fields: true},
	{name: "rows", rows: ownRows},
	{name: "hidden field in the filter", rows: `"read": {"level": {"$lt": 5}}, "write": {"level": {"$lt": 5}, "owner": "$$user.id"}`, fields: true},
	{name: "fields", fields: true},
	{name: "prefixes and policy", rows: ownRows, fields: true, prefixes: true},
	{name: "prefixes", prefixes: true},
	{name: "lookups and operations", rows: sharedRows + ", " + operations, fields: true, version2: true},
	{name: "indexed search", rows: sharedRows, version2: true},
	{name: "indexed search with hidden fields", rows: ownRows, fields: true, version2: true, unmasked: true},
}

func (v variant) policy() string {
	var parts []string
	if v.rows != "" {
		parts = append(parts, v.rows)
	}
	if v.unmasked {
		parts = append(parts, strings.Replace(fieldRules, `], "masked": ["email", {"path": "card", "keepLast": 4}]`, `, "email", "card"]`, 1))
	} else if v.fields {
		parts = append(parts, fieldRules)
	}
	if parts == nil {
		return ""
	}
	roles := `"roles": {"member": {` + strings.Join(parts, ", ") + `}}`
	if v.version2 {
		return "{" + version2 + roles + "}"
	}
	return "{" + roles + "}"
}

// dice makes random choices.
type dice struct{ *rand.Rand }

func (d dice) oneIn(n int) bool              { return d.IntN(n) == 0 }
func (d dice) pick(choices ...string) string { return choices[d.IntN(len(choices))] }

// There are three sets of IDs, which alternate in the order of IDs.
const idsPerSet = 10

// userID is of a document that is never hidden, so the user may insert it.
func (d dice) userID() string { return fmt.Sprintf("%s%02d", d.pick("a", "c"), 2*d.IntN(idsPerSet)) }

// sharedID is of a document that the administrator hides and reveals.
func (d dice) sharedID() string {
	return fmt.Sprintf("%s%02d", d.pick("a", "c"), 1+4*d.IntN(idsPerSet/2))
}

// hiddenID is of a document that is always hidden. The name is long enough to be found in a cursor.
func (d dice) hiddenID() string { return fmt.Sprintf("%s%02d", hiddenPrefix, d.IntN(2*idsPerSet)) }

const hiddenPrefix = "b-hidden-"

func (d dice) anyID() string {
	return d.pick(d.userID(), d.userID(), d.userID(), d.sharedID(), d.hiddenID())
}

func (d dice) collection() string { return d.pick("main", "main", "other") }

func (d dice) word() string { return d.pick("red", "green", "blue", "water", "stone", "cloud") }
func (d dice) text() string {
	return d.word() + strings.Repeat(" "+d.word(), d.IntN(3)) + " " + d.word()
}

func (d dice) point() string {
	return fmt.Sprintf(`{"type": "Point", "coordinates": [%d.%03d, %d.%03d]}`, d.IntN(3), d.IntN(1000), d.IntN(3), d.IntN(1000))
}

func (d dice) vector() string {
	return fmt.Sprintf("[%d.5, %d.25, 0.%03d]", d.IntN(9), d.IntN(9)-4, d.IntN(1000))
}

// value is from a small domain, so that guesses are often right.
func (d dice) value() string {
	return d.pick("0", "1", "2", "3", "1", "2", `"x"`, `"y"`, "null", "[1, 2]", `{"a": 1}`)
}

func (d dice) email() string { return d.pick(`"a@x"`, `"b@x"`, `"someone@y"`, "7") }

// document returns a document whose visible parts come from open, and whose concealed parts come from secret.
// How many numbers it draws from open does not depend on secret.
func document(open, secret dice, visible bool) string {
	maybe := func(name, value string) string {
		if secret.oneIn(4) {
			return ""
		}
		return fmt.Sprintf(`%q: %s, `, name, value)
	}
	owner, team, level := user, open.pick("red", "green", "blue"), secret.IntN(5)
	if !visible {
		owner, team, level = secret.pick("corp:bob", "eve"), "blue", 5+secret.IntN(3)
	}
	var items []string
	for range open.IntN(3) {
		items = append(items, fmt.Sprintf(`{%s"qty": %d}`, maybe("cost", secret.value()), open.IntN(4)))
	}
	text := fmt.Sprintf(`{%s"owner": %q, "team": %q, "level": %d, %s"n": %d, "k": %d, "x": %s, "title": %q, "tags": [%q, %q], %s"loc": %s, "v": %s, "items": [%s]`,
		maybe("secret", secret.value()), owner, team, level, maybe("notes", fmt.Sprintf("%q", secret.text())), open.IntN(12), open.IntN(3), open.value(), open.text(),
		open.word(), open.word(), maybe("home", secret.point()), open.point(), open.vector(), strings.Join(items, ", "))
	if !open.oneIn(5) {
		text += fmt.Sprintf(`, "profile": {%s"age": %d}`, maybe("ssn", secret.value()), open.IntN(5))
	}
	if !open.oneIn(5) {
		text += fmt.Sprintf(`, "email": %s, "card": "%d-000%d"`, secret.email(), secret.IntN(200), open.IntN(3))
	}
	return text + "}"
}

// world is one of the two clusters.
type world struct {
	*FakeCluster
	variant
	t      *testing.T
	secret dice // for what the user must not learn

	engines []*engine.Engine
	admin   *engine.Session
	users   []*engine.Session // the user's session at each node
	marks   []uint64          // timestamps of the same steps in both worlds
	live    liveSet
	renames int
	filled  uint64 // when $out has last written other, in parallel batches whose order is arbitrary
}

func newWorld(t *testing.T, v variant, seed, side uint64) *world {
	nodes, groups := 1+int(seed%2), 1+int(seed%3)
	w := &world{FakeCluster: NewSizedCluster(t, nodes, groups, 1, 5), variant: v, t: t, secret: dice{rand.New(rand.NewPCG(seed, 100+side))}}
	login := auth.Identity{User: user, Claims: api.Claims{Until: math.MaxInt64, Values: Value(t, `{"teams": ["red", "green"]}`)}}
	for _, id := range w.Ids {
		e := Component[*engine.Engine](w.Nodes[id].Router)
		s := e.NewSession(auth.LoggedIn(login, "test", "127.0.0.1:1"))
		w.engines, w.users = append(w.engines, e), append(w.users, s)
		t.Cleanup(e.Close)
		t.Cleanup(s.Close)
	}
	w.admin = w.engines[0].NewSession(nil)
	w.createUser()
	w.createCollections()
	open := dice{rand.New(rand.NewPCG(seed, 1))}
	for range 50 {
		w.changeVisible(open.Uint64())
		w.changeHidden()
	}
	w.mark()
	return w
}

func (w *world) must(e *api.Error) {
	w.t.Helper()
	if e != nil {
		w.t.Fatal(e)
	}
}

func (w *world) createUser() {
	grants := []api.Grant{{Rights: api.RightRead | api.RightWrite, On: "*"}}
	if w.prefixes {
		grants = []api.Grant{{Rights: api.RightRead | api.RightWrite, On: "*", Prefix: "a"}, {Rights: api.RightRead | api.RightWrite, On: "*", Prefix: "c"}}
	}
	key := make([]byte, 32)
	for _, req := range []api.AccessRequest{
		{Change: api.AccessCreateUser, User: api.User{Name: "admin", Roles: []string{"admin"}}, Credentials: api.Credentials{Salt: key, Iterations: 4096, StoredKey: key, ServerKey: key}},
		{Change: api.AccessSetRole, Role: api.Role{Name: "member", Grants: grants}},
		{Change: api.AccessSetProvider, Provider: api.Provider{Name: "corp", Issuer: "https://127.0.0.1", Audience: "idb", Roles: []api.GroupRole{{Group: "*", Role: "member"}}}},
	} {
		req.RequestID = w.RequestID()
		if err := w.Place(placement.Command{SetAccess: &placement.SetAccess{AccessRequest: req}}).Err(); err != nil {
			w.t.Fatal(err)
		}
	}
}

// schema accepts all that the administrator writes. Its errors could quote concealed values.
const schema = `{"jsonSchema": {"required": ["title"], "properties": {
	"n": {"maximum": 40}, "profile": {"required": ["age"]}, "items": {"maxItems": 3, "items": {"required": ["qty"]}}, "email": {"maxLength": 12}}}}`

func (w *world) alter(req api.AlterRequest) {
	w.t.Helper()
	_, e := w.admin.Alter(w.t.Context(), &req)
	w.must(e)
}

func (w *world) setPolicy(name, kind, body string) {
	w.t.Helper()
	w.alter(api.AlterRequest{Name: name, Action: api.AlterSetPolicy, Policy: api.PolicyChange{Kind: kind, Body: Value(w.t, body)}})
}

func (w *world) indexOfKind(name, kind, options string, fields ...string) api.IndexSpec {
	spec := By(fields...)
	spec.Name, spec.Kind, spec.Options = name, kind, Value(w.t, options)
	return spec
}

// createSearchable creates a collection without a policy.
func (w *world) createSearchable(name string) {
	w.alter(api.AlterRequest{Name: name, Action: api.AlterCreate})
	w.CreateIndex(w.t, name, w.indexOfKind("vector", api.VectorIndex, `{"fields": [{"type": "vector", "path": "v", "numDimensions": 3, "similarity": "cosine"},
		{"type": "filter", "path": "k"}, {"type": "filter", "path": "`+map[bool]string{false: "secret", true: "n"}[w.unmasked]+`"}]}`))
	w.CreateIndex(w.t, name, w.indexOfKind("default", api.SearchIndex, `{"mappings": {"dynamic": true}}`))
	w.CreateIndex(w.t, name, w.indexOfKind("loc", index.Sphere, "", "loc"))
}

// createOther creates a collection with the indexes of the collection other.
func (w *world) createOther(name string) {
	w.createSearchable(name)
	w.CreateIndex(w.t, name, w.indexOfKind("text", api.TextIndex, "", "title"))

	// In both worlds a hidden document holds one unique value, but not the same document.
	unique := By("code")
	unique.Sparse = true
	w.CreateUnique(w.t, name, unique)
	if w.hidesRows() {
		holder := strings.Replace(document(w.secret, w.secret, false), "{", `{"code": "taken", `, 1)
		w.write(name, w.put(fmt.Sprint(hiddenPrefix, "holder", w.secret.IntN(1000)), holder))
	}
}

func (w *world) createCollections() {
	t := w.t
	w.createSearchable("main")
	w.createOther("other")
	w.write("members", w.put("red", membership(user, "red")))
	w.CreateIndex(t, "members", By("user"))
	if w.version2 {
		w.setPolicy("members", api.PolicyAccess, `{"roles": {}}`)
	}
	if policy := w.policy(); policy != "" {
		w.setPolicy("main", api.PolicyAccess, policy)
		w.setPolicy("other", api.PolicyAccess, policy)
	}
	w.setPolicy("main", api.PolicySchema, schema)
	w.alter(api.AlterRequest{Name: "view", Action: api.AlterCreateView, View: api.View{On: "main", Pipeline: Value(t, `[{"$set": {"copy": "$secret"}}]`)}})

	sparse, partial, covering := By("secret"), By("k"), By("n", "secret")
	sparse.Sparse, partial.Partial, covering.Include = true, Value(t, `{"secret": {"$gt": 1}}`), []string{"email", "profile"}
	for _, spec := range []api.IndexSpec{
		sparse, partial, covering, By("owner", "n"), By("email"), By("card"), By("tags"), By("items.cost"), By("profile"),
		w.indexOfKind("text", api.TextIndex, "", "title", "notes"), w.indexOfKind("home", index.Sphere, "", "home"),
	} {
		w.CreateIndex(t, "main", spec)
	}
	w.CreateByValue(t, "main", Global(By("team")))
}

// hints are the indexes of the collection main.
var hints = []string{"secret_1", "k_1", "n_1_secret_1", "owner_1_n_1", "email_1", "card_1", "tags_1", "items.cost_1", "profile_1", "team_1"}

// withholdsCosts is false for ID prefixes without a policy, which show plans and honor a maximum cost.
func (v variant) withholdsCosts() bool { return v.rows != "" || v.fields }

func (v variant) hidesRows() bool { return v.rows != "" || v.prefixes }

func (w *world) put(id, body string) api.WriteItem {
	return api.WriteItem{Op: api.OpPut, ID: id, Body: Value(w.t, body)}
}

// write commits the administrator's writes together.
func (w *world) write(collection string, items ...api.WriteItem) {
	w.t.Helper()
	err := w.admin.Transact(w.t.Context(), session.Options{}, func(tx *session.Tx) error {
		_, err := tx.Write(w.t.Context(), collection, items...)
		return err
	})
	if err != nil {
		w.t.Fatal(err)
	}
	w.settle()
}

// settle waits until commits have released their locks, and all nodes have the catalog.
func (w *world) settle() {
	for _, n := range w.Nodes {
		for n.Router.Coordinators() > 0 || n.Places.View().Catalog < w.Places.View().Catalog {
			runtime.Gosched()
		}
	}
}

func (w *world) mark() {
	now, err := w.admin.StrictNow(w.t.Context())
	if err != nil {
		w.t.Fatal(err)
	}
	w.marks = append(w.marks, now)
}

// changeVisible writes a document that is visible, or hides one. Equal seeds have the same visible effect. The commit
// may also write a hidden document.
func (w *world) changeVisible(seed uint64) {
	open := dice{rand.New(rand.NewPCG(seed, 2))}
	secret := w.secret
	if !w.fields {
		secret = open
	}
	collection, id, hide := open.collection(), open.userID(), false
	if open.oneIn(3) {
		id, hide = open.sharedID(), w.rows != "" && open.oneIn(2)
	}
	body := document(open, secret, true)
	if hide {
		body = document(w.secret, w.secret, false)
	} else if w.rows != "" && w.rows != ownRows && open.oneIn(4) { // visible, but not writable
		body = strings.NewReplacer(user, "corp:bob", `"team": "blue"`, `"team": "red"`).Replace(body)
	}
	items := []api.WriteItem{w.put(id, body)}
	if w.hidesRows() && w.secret.oneIn(3) {
		items = append(items, w.hiddenDocument(w.secret.hiddenID()))
	}
	w.write(collection, items...)
}

func (w *world) hiddenDocument(id string) api.WriteItem {
	onlyByID := w.prefixes && strings.HasPrefix(id, hiddenPrefix) && w.secret.oneIn(2)
	return w.put(id, document(w.secret, w.secret, onlyByID))
}

// changeHidden makes a change that the user must not notice.
func (w *world) changeHidden() {
	d := w.secret
	collection, id := d.collection(), d.pick(d.hiddenID(), d.anyID())
	old, err := w.admin.Document(w.t.Context(), collection, id)
	if err != nil {
		w.t.Fatal(err)
	}
	switch hidden := strings.HasPrefix(id, hiddenPrefix) || old != nil && w.isHidden(old); {
	case hidden && !w.hidesRows():
	case hidden && old != nil && d.oneIn(3):
		w.write(collection, api.WriteItem{Op: api.OpDelete, ID: id})
	case hidden:
		w.write(collection, w.hiddenDocument(id))
	case old != nil && w.fields:
		w.write(collection, api.WriteItem{Op: api.OpUpdate, ID: id, Body: Value(w.t, d.concealedUpdate(old.Body))})
	}
}

// isHidden recognizes what document makes if it is not to be visible.
func (w *world) isHidden(d *api.Document) bool {
	level, _ := field(d.Body, "level").Int()
	return w.rows != "" && level >= 5
}

func field(body doc.Raw, path ...string) doc.Raw {
	for _, name := range path {
		if body.Kind() != doc.KindMap {
			return nil
		}
		body, _ = doc.Field(body, name)
	}
	return body
}

// concealedUpdate returns an update of a stored document that changes only what is hidden or masked.
func (d dice) concealedUpdate(body doc.Raw) string {
	set := func(path, value string) string { return fmt.Sprintf(`{"$set": {%q: %s}}`, path, value) }
	updates := []string{set("secret", d.value()), set("notes", fmt.Sprintf("%q", d.text())), set("home", d.point()), `{"$unset": {"secret": 1, "notes": 1}}`}
	if field(body, "profile").Kind() == doc.KindMap {
		updates = append(updates, set("profile.ssn", d.value()), `{"$unset": {"profile.ssn": 1}}`)
	}
	if field(body, "email") != nil {
		updates = append(updates, set("email", d.email()))
	}
	if card, _ := field(body, "card").Str(); len(card) > 4 {
		updates = append(updates, set("card", fmt.Sprintf(`"%d-%s"`, d.IntN(200), card[len(card)-4:])))
	}
	if items := field(body, "items"); items.Kind() == doc.KindArray {
		if it := items.Iter(); it.Next() && it.Value().Kind() == doc.KindMap {
			updates = append(updates, set("items.0.cost", d.value()))
		}
	}
	return d.pick(updates...)
}
