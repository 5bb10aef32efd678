package mongo

import (
	"fmt"
	"testing"

	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router/routertest"
)

func TestListedOptions(t *testing.T) {
	_, nodes := serveAll(t, Options{})
	const images, storage = `"changeStreamPreAndPostImages":{"enabled":true}`, `"storageEngine":{"wiredTiger":{"configString":"a=b"}}`
	const clustered = `"clusteredIndex":{"key":{"_id":1},"unique":true,"name":"x"}`
	list := func(name string) string { return `{"listCollections":1,"filter":{"name":"` + name + `"}}` }
	runOnNodes(t, nodes, []nodeStep{
		{0, `{"create":"a",` + storage + `,` + images + `}`, succeeded},
		{1, list("a"), `"options":{` + images + `,` + storage + `}`},
		{1, `{"create":"a",` + images + `,` + storage + `}`, succeeded},
		{1, `{"create":"a",` + images + `}`, "NamespaceExists"},
		{1, `{"collMod":"a","changeStreamPreAndPostImages":{"enabled":false}}`, succeeded},
		{2, `{"renameCollection":"d.a","to":"d.b","$db":"admin"}`, succeeded},
		{2, list("b"), `"options":{` + storage + `}`},

		{0, `{"create":"c","validationLevel":"strict"}`, succeeded},
		{0, `{"collMod":"c",` + images + `}`, succeeded},
		{1, list("c"), `"options":{` + images + `,"validationLevel":"strict"}`},
		{0, `{"collMod":"c","validator":{"a":1},"validationAction":"warn"}`, succeeded},
		{1, list("c"), `"options":{"validator":{"a":1},"validationLevel":"strict","validationAction":"warn",` + images + `}`},
		{0, `{"collMod":"c","validator":{},"validationAction":"error"}`, succeeded},
		{1, list("c"), `"options":{` + images + `,"validationLevel":"strict","validationAction":"error"}`},
		{0, `{"create":"w","validationAction":"warn"}`, succeeded},
		{1, list("w"), `"options":{"validationAction":"warn"}`},

		{0, `{"create":"e",` + clustered + `}`, succeeded},
		{1, list("e"), `"options":{"clusteredIndex":{"v":2,"key":{"_id":1},"name":"x","unique":true}}`},
		{1, `{"listIndexes":"e"}`, `[{"v":2,"key":{"_id":1},"name":"x","unique":true,"clustered":true}]`},
		{1, `{"dropIndexes":"e","index":"x"}`, "5979800"},
		{1, `{"dropIndexes":"e","index":"*"}`, `"nIndexesWas":0`},
		{1, `{"listDatabases":1,"nameOnly":true,"$db":"admin"}`, `[{"name":"admin"},{"name":"d"}]`},
		{1, `{"dropDatabase":"1"}`, "TypeMismatch"},

		{0, `{"create":"old"}`, succeeded},
		{0, `{"create":"old",` + images + `}`, succeeded},
		{1, list("old"), images},
		{0, `{"create":"v","viewOn":"c",` + images + `}`, "InvalidOptions"},
		{0, `{"create":"t","temp":true}`, "InvalidOptions"},
		{0, `{"create":"t","autoIndexId":false}`, "50001"},
		{0, `{"checkMetadataConsistency":1}`, `"firstBatch":[],"id":0`},
	})
}

// TestListedOptionsBeforeFinalize: the options are accepted as in the released version, whose nodes get no new policy.
func TestListedOptionsBeforeFinalize(t *testing.T) {
	_, nodes := serveCluster(t, routertest.NewClusterAtLevel(t, 3, 1, placement.Level4), Options{})
	runOnNodes(t, nodes, []nodeStep{
		{0, `{"create":"a","changeStreamPreAndPostImages":{"enabled":true}}`, succeeded},
		{0, `{"collMod":"a","changeStreamPreAndPostImages":{"enabled":true}}`, succeeded},
		{0, `{"listCollections":1}`, `"options":{}`},
	})
}

// TestIndexConflicts has the results of MongoDB 8.0, except that it takes an explicit default of a 2d index for another option.
func TestIndexConflicts(t *testing.T) {
	const a, text, flat, all = `{"a":1}`, `{"a":"text"}`, `{"a":"2d"}`, `{"$**":1}`
	const partial, projection = "partialFilterExpression", "wildcardProjection"
	for _, c := range []struct {
		key, option, first, second string // an empty value leaves the option out
		want                       int32
	}{
		{a, partial, `{"a":1,"b":2}`, `{"b":2,"a":{"$eq":1.0}}`, 0},
		{a, partial, `{"a":{"$gt":1,"$lt":5}}`, `{"$and":[{"a":{"$lt":5}},{"a":{"$gt":1}}]}`, 0},
		{a, partial, `{"a":{"$in":[2,1,1]}}`, `{"$or":[{"a":1},{"a":{"$in":[2]}}]}`, 0},
		{a, partial, `{"a":{"$type":"string","$exists":1}}`, `{"a":{"$exists":true,"$type":[2]}}`, 0},
		{a, partial, `{"a":{"$gt":1}}`, `{"a":{"$gte":1}}`, codeIndexKeysConflict},
		{a, partial, `{"$or":[{"a":1},{"b":1}]}`, `{"a":1,"b":1}`, codeIndexKeysConflict},
		{a, partial, `{"a":{"x":1,"y":1}}`, `{"a":{"y":1,"x":1}}`, codeIndexKeysConflict},
		{a, partial, `{}`, ``, codeIndexKeysConflict},
		{all, projection, `{"a.b":1,"c":1}`, `{"c":true,"a":{"b":1},"_id":0}`, 0},
		{all, projection, `{"a":1}`, `{"a":1,"_id":1}`, codeIndexKeysConflict},
		{all, projection, `{"a":1}`, `{"a":0}`, codeIndexKeysConflict},
		{text, "default_language", `"english"`, ``, 0},
		{text, "default_language", `"german"`, ``, codeIndexOptionsDiffer},
		{text, "language_override", ``, `"l"`, codeIndexOptionsDiffer},
		{text, "textIndexVersion", `2`, ``, 0},
		{flat, "bits", `26`, ``, 0},
		{flat, "bits", `20`, ``, codeIndexOptionsDiffer},
		{flat, "min", `-10`, `-10.0`, 0},
		{flat, "max", `10`, `20`, codeIndexOptionsDiffer},
		{a, "storageEngine", `{"wiredTiger":{}}`, ``, codeIndexOptionsDiffer},
		{a, "expireAfterSeconds", `0`, ``, codeIndexOptionsDiffer},
		{a, "sparse", `false`, ``, 0},
		{a, "background", `true`, ``, 0},
	} {
		define := func(name, value string) doc.Raw {
			if value != "" {
				value = fmt.Sprintf(",%q:%s", c.option, value)
			}
			raw, err := doc.FromExtendedJSON(fmt.Appendf(nil, `{"key":%s,"name":%q%s}`, c.key, name, value), false)
			if err == nil {
				raw, err = checkIndex(raw, false)
			}
			if err != nil {
				t.Fatalf("%+v: %v", c, err)
			}
			return raw
		}
		have := []doc.Raw{define("i", c.first)}
		exists, err := conflicts(have, define("i", c.second))
		if exists != (c.want == 0) || !exists && (err == nil || wordOf(err).Code != c.want) {
			t.Errorf("%+v: exists %t, %v", c, exists, err)
		}
		if c.want != 0 {
			continue
		}
		twin := define("j", c.second)
		if _, err := conflicts(have, twin); err == nil {
			t.Errorf("%+v: it can be created under another name", c)
		}
		if exists, err := conflicts(append(have, twin), twin); !exists { // as an earlier version has allowed
			t.Errorf("%+v: a twin that exists: %v", c, err)
		}
	}
}

func FuzzRoleDefinition(f *testing.F) {
	seed, _ := doc.Form2.FromJSON([]byte(`{"privileges":[{"resource":{"db":"d","collection":""},"actions":["find"]}],"roles":["d.read"]}`))
	f.Add([]byte(seed))
	f.Add([]byte{})
	f.Fuzz(func(t *testing.T, raw []byte) {
		d, err := decodeDefinition(raw)
		if err != nil {
			return
		}
		encoded, err := d.encode()
		if err != nil {
			t.Fatal(err)
		}
		again, err := decodeDefinition(encoded)
		if err != nil || fmt.Sprint(again) != fmt.Sprint(d) {
			t.Errorf("%v became %v, %v", d, again, err)
		}
	})
}
