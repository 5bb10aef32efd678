package node

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
)

// The Go client queries a view as MongoDB's clients do.
func TestNativeReadsOfViews(t *testing.T) {
	t.Parallel()
	s := startSecured(t)
	ask, db, ctx := s.mongo("admin"), s.admin, t.Context()
	for _, command := range []string{
		`{"insert":"orders","documents":[{"_id":"a","open":true,"by":"u"},{"_id":"b","open":false,"by":"u"},{"_id":"c","open":true,"by":"v"}],"$db":"shop"}`,
		`{"insert":"users","documents":[{"_id":"u","name":"Uma"},{"_id":"v","name":"Vic"}],"$db":"shop"}`,
		`{"create":"open","viewOn":"orders","pipeline":[{"$match":{"open":true}},{"$lookup":{"from":"users","localField":"by","foreignField":"_id","as":"u"}}],"$db":"shop"}`,
		`{"create":"names","viewOn":"open","pipeline":[{"$project":{"name":{"$first":"$u.name"}}}],"$db":"shop"}`,
	} {
		if got := ask(command); !strings.Contains(got, `"ok":1`) {
			t.Fatal(got)
		}
	}
	names := db.Collection("shop.names")
	check := func(want string) func(any, error) {
		return func(got any, err error) {
			t.Helper()
			if raws, ok := got.([]client.Raw); ok {
				text := make([]string, len(raws))
				for i := range raws {
					text[i] = string(raws[i].JSON())
				}
				got = text
			}
			if fmt.Sprint(got) != want || err != nil {
				t.Errorf("got %v, %v; want %s", got, err, want)
			}
		}
	}
	check(`[{"_id":"a","name":"Uma"} {"_id":"c","name":"Vic"}]`)(client.Collect(names.Find(ctx, nil)))
	check(`[{"name":"Uma"}]`)(client.Collect(names.Find(ctx, nil, client.Sort("-name"), client.Skip(1), client.Projection(client.D{"_id": 0}))))
	check(`1`)(names.CountWhere(ctx, client.D{"name": "Vic"}))
	check(`2`)(names.Count(ctx))
	check(`[Uma Vic]`)(names.Distinct(ctx, "name", nil))
	check(`[{"_id":null,"last":"Vic"}]`)(names.GroupWhere(ctx, nil, stagesOf(t, `{"_id":null,"last":{"$max":"$name"}}`)))
	// A native pipeline keeps its own names and its own fields.
	check(`[{"_id":"c","v":[1]}]`)(client.Collect(names.Aggregate(ctx, stagesOf(t,
		`[{"$skip":1},{"$lookup":{"from":"shop.orders","localField":"_id","foreignField":"_id","as":"o"}},{"$project":{"v":"$o._version"}}]`))))
	check(`[{"n":4}]`)(client.Collect(db.Collection("shop.users").Aggregate(ctx, stagesOf(t, `[{"$unionWith":"shop.names"},{"$count":"n"}]`))))

	for name, err := range map[string]error{
		"a prefix": second(client.Collect(names.Find(ctx, nil, client.Prefix("a")))),
		"$out":     second(client.Collect(db.Collection("shop.users").Aggregate(ctx, stagesOf(t, `[{"$out":"shop.names"}]`)))),
		"a transaction": db.Transact(ctx, func(tx *client.Tx) error {
			return second(tx.Collection("shop.names").CountWhere(ctx, nil))
		}),
	} {
		if e, ok := errors.AsType[*client.Error](err); !ok || !strings.Contains(e.Message, "is a view") {
			t.Errorf("%s: %v", name, err)
		}
	}

	// On both protocols a view needs the permissions on what it reads, and shows no more than they allow.
	narrow := s.user("narrow", readGrant("shop.orders", "c"), readGrant("shop.users", "")).Collection("shop.names")
	check(`[{"_id":"c","name":"Vic"}]`)(client.Collect(narrow.Find(ctx, nil)))
	expect(t, s.mongo("narrow")(`{"find":"names","$db":"shop"}`), `"firstBatch":[{"_id":"c","name":"Vic"}]`)
	s.setGrants("narrow", readGrant("shop.orders", ""), readGrant("shop.names", ""))
	if _, err := client.Collect(narrow.Find(ctx, nil)); codeOfClient(err) != api.CodeNotAllowed {
		t.Errorf("without a permission on shop.users: %v", err)
	}
	expect(t, s.mongo("narrow")(`{"find":"names","$db":"shop"}`), `"code":13`)
}

func second[T any](_ T, err error) error { return err }
