package cow

import (
	"cmp"
	"reflect"
	"strings"

	"github.com/RaduBerinde/btreemap"
)

// degree keeps nodes small, because each change copies one node of every level.
const degree = 8

// tree is the B-tree of all maps. It is an interface without type parameters, because Go compiles the methods of
// a generic type again in every package that can reach it through fields. Nearly all packages reach a dozen maps.
// Inlining is off for the same reason.
type tree interface {
	clone() tree
	set(key treeKey, value any)
	remove(key treeKey)
	get(key treeKey) any
	first() any
	scan(start treeKey, below bool, yield func(treeKey, any) bool)
	Has(key treeKey) bool
	Len() int
}

// treeKey is a Key. One of its fields is zero.
type treeKey struct {
	number uint64
	text   string
}

func compareKeys(a, b treeKey) int {
	if a.number != b.number {
		return cmp.Compare(a.number, b.number)
	}
	return strings.Compare(a.text, b.text)
}

// loadKey converts the Key at a pointer.
func loadKey(from any) treeKey {
	v := reflect.ValueOf(from).Elem()
	if v.Kind() == reflect.String {
		return treeKey{text: v.String()}
	}
	return treeKey{number: v.Uint()}
}

// storeKey is the inverse of loadKey.
func storeKey(to any, key treeKey) {
	v := reflect.ValueOf(to).Elem()
	if v.Kind() == reflect.String {
		v.SetString(key.text)
	} else {
		v.SetUint(key.number)
	}
}

type btree struct {
	*btreemap.BTreeMap[treeKey, any]
}

//go:noinline
func newTree() tree { return btree{btreemap.New[treeKey, any](degree, compareKeys)} }

func (t btree) clone() tree {
	header := *t.BTreeMap // the library's Clone writes to its receiver
	return btree{header.Clone()}
}

func (t btree) set(key treeKey, value any) { t.ReplaceOrInsert(key, value) }

func (t btree) remove(key treeKey) {
	if t.Has(key) { // otherwise the library copies a path in vain
		t.Delete(key)
	}
}

func (t btree) get(key treeKey) any {
	_, value, _ := t.Get(key)
	return value
}

func (t btree) first() any {
	_, value, _ := t.Min()
	return value
}

func (t btree) scan(start treeKey, below bool, yield func(treeKey, any) bool) {
	if below {
		t.DescendFunc(btreemap.LT(start), btreemap.Min[treeKey](), yield)
	} else {
		t.AscendFunc(btreemap.GE(start), btreemap.Max[treeKey](), yield)
	}
}
