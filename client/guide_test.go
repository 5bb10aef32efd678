package client_test

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"go.opentelemetry.io/otel/propagation"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/client/encryption"
	"github.com/impossibledb/idb/client/migrate"
)

//lint:file-ignore U1000,SA4006 Nothing calls most of the examples: they have to compile.

// The functions below hold the examples of the documentation, so that each of
// them is compiled, and some are run. TestGuide compares.

type User struct {
	ID      string    `idb:"_id,omitempty"`
	Version uint64    `idb:"_version,omitempty"`
	Name    string    `idb:"name"`
	Born    time.Time `idb:"born,omitzero"`
}

func guideConsume(ctx context.Context, db *client.DB) error {
	return db.Consume(ctx, "billing", client.WorkerOptions{}, func(ctx context.Context, events []*client.Event) error {
		for _, e := range events {
			fmt.Println(e.Kind, e.Document.ID, e.Document.Version)
		}
		return nil // commits the batch
	})
}

func guideStart(ctx context.Context) error {
	db, err := client.Dial(ctx, "idb://10.0.0.1:7400,10.0.0.2:7400,10.0.0.3:7400")
	if err != nil {
		return err
	}
	defer db.Close()

	users := db.Collection("users") // makes no request

	_, err = users.Put(ctx, "u17", User{Name: "Ada"})
	if err != nil {
		return err
	}
	u, err := client.Get[User](ctx, users, "u17")
	if err != nil {
		return err
	}
	fmt.Println(u.Name)
	return nil
}

func guideTraces(ctx context.Context) error {
	db, err := client.Dial(ctx, "idb://10.0.0.1:7400", client.WithTraceparent(func(ctx context.Context) string {
		carrier := propagation.MapCarrier{}
		propagation.TraceContext{}.Inject(ctx, carrier)
		return carrier["traceparent"]
	}))
	if err != nil {
		return err
	}
	return db.Close()
}

func migrateAtStart(ctx context.Context, db *client.DB, files fs.FS) error {
	all, err := migrate.Load(files, "migrations")
	if err != nil {
		return err
	}
	_, err = migrate.New(db, migrate.Options{}).Up(ctx, all, migrate.UpOptions{})
	return err
}

func guideDocument(ctx context.Context, users *client.Collection) error {
	d, err := users.Get(ctx, "u17")
	if err != nil {
		return err
	}
	fmt.Println(d.ID, d.Version, d.CreatedAt.Time(), d.UpdatedAt.Time())

	var u User
	err = d.Decode(&u)                // into a struct, a map or a Raw
	city, ok := d.Get("address.city") // one value, without decoding the rest
	line := d.JSON()
	_, _, _ = city, ok, line
	return err
}

func guideNewID(ctx context.Context, users *client.Collection) error {
	res, err := users.Insert(ctx, "", User{Name: "Ada"})
	if err != nil {
		return err
	}
	fmt.Println(res.ID)
	return nil
}

func guideIDs(ctx context.Context, orders, users *client.Collection, oid doc.ObjectID) error {
	d, err := orders.Get(ctx, client.ID(4711))
	if err != nil {
		return err
	}
	fmt.Println(doc.FormatID(d.ID))            // :4711, the command-line form
	_, err = users.Delete(ctx, client.ID(oid)) // a doc.ObjectID
	return err
}

func guideLoop(ctx context.Context, users *client.Collection, id string) error {
	for {
		var u User
		if err := users.GetInto(ctx, id, &u); err != nil {
			return err
		}
		u.Name = strings.ToUpper(u.Name)
		_, err := users.Put(ctx, id, u, client.IfVersion(u.Version))
		if !errors.Is(err, client.ErrVersionConflict) {
			return err
		}
	}
}

func guideBulk(ctx context.Context, db *client.DB, users, orders *client.Collection, ada User) error {
	b := db.Bulk() // or db.OrderedBulk()
	b.Put(users, "u1", ada)
	b.Delete(orders, "o9", client.IfVersion(3))
	res, err := b.Do(ctx)
	var failed *client.BulkError
	if errors.As(err, &failed) {
		fmt.Println(failed.Failed, "of", failed.Total, "failed, first", res.Items[failed.First].ID)
	}
	return err
}

// page prints the next 100 users and returns the cursor of the following page,
// or nil after the last one.
func page(ctx context.Context, users *client.Collection, from []byte) ([]byte, error) {
	it := users.Iterator(client.Prefix("acme/"), client.Limit(100), client.FromCursor(from))
	for it.Next(ctx) {
		fmt.Println(it.Document().ID)
	}
	if err := it.Err(); err != nil {
		return from, err // it.Resume() and Next would retry from here
	}
	if !it.More() {
		return nil, nil
	}
	return it.Cursor(), nil
}

func guideRetry(ctx, longer context.Context, counters *client.Collection) error {
	_, err := counters.Update(ctx, "c", client.Inc("n", 1))
	if errors.Is(err, client.ErrOutcomeUnknown) {
		_, err = counters.Update(longer, "c", client.Inc("n", 1), client.RetryOf(err))
	}
	return err
}

func guideEncryption(ctx context.Context, db *client.DB, master encryption.MasterKey, ada User) error {
	fields, err := encryption.New(db, encryption.Options{MasterKeys: []encryption.MasterKey{master}})
	if err != nil {
		return err
	}
	encrypted, err := fields.EncryptDocument(ctx, "ada", encryption.Fields{"name": encryption.Randomized}, ada)
	if err != nil {
		return err
	}
	_, err = db.Collection("patients").Put(ctx, "ada", encrypted)
	return err
}

// TestGuide: every Go example of the documentation is in this file, line by line,
// but for indentation.
func TestGuide(t *testing.T) {
	lines := func(text string) []string {
		var out []string
		for line := range strings.SplitSeq(text, "\n") {
			if line = strings.Join(strings.Fields(line), " "); line != "" {
				out = append(out, line)
			}
		}
		return out
	}
	b, err := os.ReadFile("guide_test.go")
	if err != nil {
		t.Fatal(err)
	}
	code := strings.Join(lines(string(b)), "\n") + "\n"
	blocks := regexp.MustCompile("(?s)\n```go\n(.*?)\n```\n")
	tabs := regexp.MustCompile(`(?s)<!-- tabs -->.*?<!-- end of tabs -->`) // make manual runs these
	pages, _ := filepath.Glob("../docs/*.md")
	examples := 0
	for _, file := range pages {
		if filepath.Base(file) == "writing-plugins.md" { // its examples do not use the client
			continue
		}
		b, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		found := blocks.FindAllStringSubmatch(tabs.ReplaceAllString(string(b), ""), -1)
		examples += len(blocks.FindAll(b, -1))
		for _, m := range found {
			if !strings.Contains(code, "\n"+strings.Join(lines(m[1]), "\n")+"\n") {
				t.Errorf("%s: this example is not in client/guide_test.go, so nothing compiles it:\n%s", file, m[1])
			}
		}
	}
	if examples < 20 {
		t.Errorf("found only %d examples", examples)
	}
}

// TestGuideRuns: the examples do what the text around them says.
func TestGuideRuns(t *testing.T) {
	db := newCluster(t, 1, 1).dial(t)
	users, orders := db.Collection("users"), db.Collection("orders")
	must(users.Put(t.Context(), "u17", User{Name: "Ada"}))(t)
	if d := must(users.Get(t.Context(), "u17"))(t); string(d.JSON()) == "" || strings.Contains(fmt.Sprint(d.Body()), "born") {
		t.Errorf("a zero time is stored: %v", d.Body())
	}
	if err := guideDocument(t.Context(), users); err != nil {
		t.Error(err)
	}
	if err := guideLoop(t.Context(), users, "u17"); err != nil {
		t.Error(err)
	}
	if err := guideNewID(t.Context(), users); err != nil {
		t.Error(err)
	}
	oid := doc.NewObjectID()
	must(users.Put(t.Context(), client.ID(oid), client.D{}))(t)
	must(orders.Put(t.Context(), client.ID(4711), client.D{}))(t)
	if err := guideIDs(t.Context(), orders, users, oid); err != nil {
		t.Error(err)
	}
	must(orders.Put(t.Context(), "o1", client.D{}))(t)
	err := guideBulk(t.Context(), db, users, orders, User{Name: "Ada"})
	if err == nil || !strings.HasPrefix(err.Error(), "bulk: 1 of 2 writes failed; the first is Items[1]: orders/o9") {
		t.Errorf("bulk: %v", err)
	}

	for i := range 250 {
		must(users.Put(t.Context(), fmt.Sprintf("acme/%03d", i), client.D{}))(t)
	}
	var at []byte
	pages := 0
	for pages == 0 || at != nil {
		next, err := page(t.Context(), users, at)
		if pages++; err != nil || pages > 3 {
			t.Fatalf("page %d: %v", pages, err)
		}
		at = next
	}
	if pages != 3 {
		t.Errorf("%d pages, want 3", pages)
	}
}

// A scan that ends at its limit is done, and has more; one that ends with the
// documents has not. A loop that ends by Done ends in both cases.
func TestLimitIsNotTheEnd(t *testing.T) {
	docs := newCluster(t, 1, 1).dial(t).Collection("docs")
	for i := range 7 {
		must(docs.Put(t.Context(), fmt.Sprint(i), client.D{}))(t)
	}
	var ids []string
	var at []byte
	for _, want := range []bool{true, true, false} {
		it := docs.Iterator(client.Limit(3), client.FromCursor(at))
		if !it.More() || it.Done() {
			t.Errorf("before it began: more %v, done %v", it.More(), it.Done())
		}
		for !it.Done() {
			if it.Next(t.Context()) {
				ids = append(ids, it.Document().ID)
			}
		}
		if it.More() != want || (it.Cursor() != nil) != want || it.Err() != nil {
			t.Errorf("after %v: more %v, want %v; cursor %x, %v", ids, it.More(), want, it.Cursor(), it.Err())
		}
		at = it.Cursor()
	}
	if !slices.Equal(ids, strings.Split("0123456", "")) {
		t.Errorf("%v", ids)
	}
}
