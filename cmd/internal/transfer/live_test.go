package transfer

import (
	"errors"
	"io"
	"net"
	"strings"
	"sync"
	"testing"
	"time"

	driver "go.mongodb.org/mongo-driver/v2/bson"

	"github.com/impossibledb/idb/client"
)

// recording keeps what several goroutines write.
type recording struct {
	mu   sync.Mutex
	text strings.Builder
}

func (r *recording) Write(p []byte) (int, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.text.Write(p)
}

func (r *recording) String() string {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.text.String()
}

// A member of a replica set may lag behind the time from which the copy follows the changes. Every read of documents
// asks for all that was there at that time, or what was written right before would be in neither.
func TestLiveCopyReadsBehindItsTime(t *testing.T) {
	t.Parallel()
	dev, db := devCluster(t)
	put(t, db, "shop.orders", "a", client.D{})
	server := dev.MongoAddrs()[0]
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	asked := new(recording)
	go func() {
		for {
			near, err := l.Accept()
			if err != nil {
				return
			}
			far, err := net.Dial("tcp", server)
			if err != nil {
				near.Close()
				return
			}
			go func() { _, _ = io.Copy(near, far); near.Close() }()
			go func() { _, _ = io.Copy(io.MultiWriter(asked, far), near); far.Close() }()
		}
	}()
	from, err := openLiveSource(t.Context(), "mongodb://"+l.Addr().String()+"/shop", 20*time.Second, nil)
	if err != nil {
		t.Fatal(err)
	}
	defer from.close()
	orders := liveCollection{database: "shop", collection: "orders"}
	cur, err := from.documents(t.Context(), orders, nil, false)
	if err != nil || !cur.Next(t.Context()) {
		t.Fatalf("no document: %v", err)
	}
	key := keyOfDocument(cur.Current)
	if err := cur.Close(t.Context()); err != nil {
		t.Fatal(err)
	}
	found := 0
	err = from.find(t.Context(), orders, []liveKey{key}, true, func(driver.Raw) { found++ })
	if err != nil || found != 1 {
		t.Fatalf("%d documents, %v", found, err)
	}
	finds := strings.Split(asked.String(), "\x02find\x00")[1:]
	if len(finds) != 2 {
		t.Fatalf("%d finds, want 2", len(finds))
	}
	for i, find := range finds {
		if !strings.Contains(find, "afterClusterTime") {
			t.Errorf("find %d takes what its member happens to have: %q", i+1, find)
		}
	}
}

// When a shard key changes, the delete on the old shard can follow the insert on the new one.
func TestLiveImportDeleteAfterInsert(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	source, sourceDB := devCluster(t)
	put(t, sourceDB, "shop.c", "a", client.D{"region": "us"})
	from, err := openLiveSource(ctx, source.MongoURL(), time.Minute, nil)
	if err != nil {
		t.Fatal(err)
	}
	defer from.close()
	_, db := devCluster(t)
	live := &liveCopy{db: db, from: from, id: "test", timeout: time.Minute, report: t.Logf, parts: map[string]*livePart{}}
	for _, event := range []string{
		`"operationType": "insert", "documentKey": {"region": "us", "_id": "a"}, "fullDocument": {"_id": "a", "region": "us"}`,
		`"operationType": "delete", "documentKey": {"region": "eu", "_id": "a"}`,
	} {
		var e liveEvent
		var batch liveBatch
		err := driver.UnmarshalExtJSON([]byte(`{"ns": {"db": "shop", "coll": "c"}, `+event+`}`), false, &e)
		if err = errors.Join(err, live.event(ctx, &e, &batch), live.apply(ctx, &batch)); err != nil {
			t.Fatal(err)
		}
	}
	if _, err := db.Collection("shop.c").Get(ctx, "a"); err != nil {
		t.Error(err)
	}
}
