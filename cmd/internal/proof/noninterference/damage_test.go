package noninterference

import (
	"fmt"
	"strings"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
)

// The converse of noninterference: a restricted user's write keeps what the user cannot see.

// stored returns all documents of a collection, as the administrator sees them.
func (w *world) stored(collection string) map[string]*api.Document {
	all := map[string]*api.Document{}
	for d, err := range w.admin.Documents(w.t.Context(), api.FindRequest{Collection: collection}) {
		if err != nil {
			w.t.Fatal(err)
		}
		all[d.ID] = d
	}
	return all
}

// damage describes the hidden data that a user's write has changed, or returns "".
func (w *world) damage(before, after map[string]*api.Document) string {
	for id, old := range before {
		now := after[id]
		switch {
		case strings.HasPrefix(id, hiddenPrefix) || w.isHidden(old):
			if now == nil || now.Version != old.Version {
				return "the hidden document " + id
			}
		case w.fields && now != nil && now.Version != old.Version:
			if was, is := hiddenValues(old.Body), hiddenValues(now.Body); was != is {
				return fmt.Sprintf("the hidden fields of %s from %s to %s", id, was, is)
			}
		}
	}
	for id, now := range after {
		if w.fields && !w.unmasked && storesMask(now.Body) {
			return fmt.Sprintf("%s to %s, which has a mask", id, doc.Raw(now.Body))
		}
	}
	return ""
}

func hiddenValues(body doc.Raw) string {
	values := []doc.Raw{field(body, "secret"), field(body, "notes"), field(body, "level"), field(body, "home"), field(body, "profile", "ssn")}
	for i, it := int64(0), field(body, "items").Iter(); it.Next(); i++ {
		if cost := field(it.Value(), "cost"); cost != nil {
			values = append(values, doc.AppendInt(nil, i), cost)
		}
	}
	return fmt.Sprintf("%x", values)
}

// storesMask looks at the masked fields, and at x, to which updates copy and rename them.
func storesMask(body doc.Raw) bool {
	begins := func(name, prefix string) bool {
		text, _ := field(body, name).Str()
		return strings.HasPrefix(text, prefix)
	}
	return begins("email", "****") || begins("card", "****") || begins("x", "****0")
}
