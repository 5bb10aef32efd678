package client

import (
	"bytes"
	"cmp"
	"log/slog"
	"reflect"
	"slices"
	"strings"
	"sync"

	"github.com/impossibledb/idb/client/doc"
)

// sortWarnings warns of sorts that are given as a Go map of several keys. A map has no order, and its
// keys are sent alphabetically, which is seldom what the program means.
type sortWarnings struct {
	log *slog.Logger // nil: slog's default

	mu     sync.Mutex
	warned []string // the fields of each such sort; guarded by mu
}

// maxSortWarnings bounds the log, and the memory of a program that generates its sorts.
const maxSortWarnings = 100

// checkSorts looks into a pipeline, query or update, of which raw is the encoding.
func (db *DB) checkSorts(v any, raw Raw) {
	if bytes.Contains(raw, []byte("$sort")) || bytes.Contains(raw, []byte("sortBy")) {
		s := sortSearch{&db.sorts, 100_000}
		s.walk("", reflect.ValueOf(v), false)
	}
}

// sortSearch visits a bounded number of values: those that are not encoded may form a cycle.
type sortSearch struct {
	*sortWarnings
	left int
}

// walk looks into the value of a field. inOperator says that the field is an argument of an operator.
func (w *sortSearch) walk(name string, v reflect.Value, inOperator bool) {
	if w.left--; w.left < 0 || !v.IsValid() || !v.CanInterface() || name == "$literal" {
		return
	}
	isOperator := slices.Contains([]string{"$top", "$topN", "$bottom", "$bottomN", "$sortArray", "$setWindowFields", "$fill"}, name)
	switch v.Kind() {
	case reflect.Interface, reflect.Pointer:
		w.walk(name, v.Elem(), inOperator)
	case reflect.Map:
		var keys []string
		for it := v.MapRange(); it.Next(); {
			keys = append(keys, it.Key().String())
			w.walk(it.Key().String(), it.Value(), isOperator)
		}
		if len(keys) > 1 && (name == "$sort" || name == "sortBy" && inOperator) {
			slices.Sort(keys)
			w.warn(strings.Join(keys, ","))
		}
	case reflect.Struct:
		for field, value := range v.Fields() {
			tag, _, _ := strings.Cut(cmp.Or(field.Tag.Get("idb"), field.Tag.Get("json")), ",")
			w.walk(cmp.Or(tag, field.Name), value, isOperator)
		}
	case reflect.Slice, reflect.Array:
		if ordered, ok := v.Interface().(doc.Ordered); ok {
			for _, e := range ordered {
				w.walk(e.Name, reflect.ValueOf(e.Value), isOperator)
			}
		} else if v.Type().Elem().Kind() != reflect.Uint8 {
			for i := range v.Len() {
				w.walk("", v.Index(i), false)
			}
		}
	}
}

func (w *sortWarnings) warn(fields string) {
	w.mu.Lock()
	first := len(w.warned) < maxSortWarnings && !slices.Contains(w.warned, fields)
	if first {
		w.warned = append(w.warned, fields)
	}
	w.mu.Unlock()
	if first {
		cmp.Or(w.log, slog.Default()).Warn("idb: a sort is given as a Go map, so its fields apply in alphabetical order (use doc.Ordered)", "fields", fields)
	}
}
