package auth

import (
	"regexp"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/query"
)

// A role can have rights on the documents whose IDs begin with a prefix. Requests for single documents
// are refused if one has another ID. Requests for all that match are asked for those with the prefix
// only, so that others do not exist for the caller.

// confine has a request reach no document beyond the prefixes that its caller has a right on, or
// refuses it.
func confine(req api.Message, n need, prefixes []string) *api.Error {
	within := func(id string) *api.Error {
		if BeginsWithOne(id, prefixes) {
			return nil
		}
		return api.Refuse(api.CodeNotAllowed, "permission denied: the %s permission on %s covers only IDs that begin with %s (extend it with idb role grant)", n.rights, n.on, strings.Join(prefixes, " or "))
	}
	// narrow makes a query's prefix the one that the caller may read of it. If there are several, it
	// answers them, and they are left to whoever reads.
	narrow := func(prefix *string) (several []string, e *api.Error) {
		some := overlap(*prefix, prefixes)
		switch len(some) {
		case 0:
			return nil, within(*prefix)
		case 1:
			*prefix = some[0]
			return nil, nil
		}
		return some, nil
	}
	all := func(n int, id func(i int) string) *api.Error {
		for i := range n {
			if e := within(id(i)); e != nil {
				return e
			}
		}
		return nil
	}
	switch q := req.(type) {
	case *api.WriteRequest:
		for i := range q.Items {
			if n.rights == api.RightRead && !q.Items[i].ReturnDoc {
				continue
			}
			if e := within(q.Items[i].ID); e != nil {
				return e
			}
		}
		return nil
	case *api.GetRequest:
		return all(len(q.IDs), func(i int) string { return q.IDs[i] })
	case *api.UniqueValuesRequest:
		return all(len(q.Docs), func(i int) string { return q.Docs[i].ID })
	case *api.HistoryRequest:
		return within(q.ID)
	case *api.LockRequest:
		return within(q.Document)
	case *api.ScanRequest: // scanFor reads several
		_, e := narrow(&q.Prefix)
		return e
	case *api.CountRequest: // and countFor
		_, e := narrow(&q.Prefix)
		return e
	case *api.FindRequest:
		if p := filtered(q, prefixes); strings.HasPrefix(p, q.Prefix) {
			q.Prefix = p
		}
		several, e := narrow(&q.Prefix)
		if several != nil {
			q.Prefix, q.Filter = common(several), OnlyIDs(q.Filter, several)
		}
		return e
	case *api.CommitRequest:
		for i := range q.Collections {
			c := &q.Collections[i]
			if c.Name != n.on {
				continue
			}
			if n.rights == api.RightWrite {
				if e := all(len(c.Writes), func(i int) string { return c.Writes[i].ID }); e != nil {
					return e
				}
				continue
			}
			if e := all(len(c.Reads), func(i int) string { return c.Reads[i].ID }); e != nil {
				return e
			}
			for j := range len(c.Ranges) {
				several, e := narrow(&c.Ranges[j].Prefix)
				if e != nil {
					return e
				}
				for k, p := range several {
					more := c.Ranges[j]
					if more.Prefix = p; k == 0 {
						c.Ranges[j] = more
						continue
					}
					c.Ranges = append(c.Ranges, more)
				}
			}
		}
		return nil
	case *api.WatchRequest: // watchFor leaves out what is beyond
		if q.Collection != "" {
			return nil
		}
	case *api.IndexesRequest:
		q.Progress = false // which counts all documents
		return nil
	case *api.AlterRequest:
		if n.rights == api.RightWrite { // a first write, which comes next
			return nil
		}
	case *api.ChangesRequest, // and changesFor
		*api.EvaluateRequest,         // it tells nothing of documents
		*api.CreateCollectionRequest: // a first write, which comes next
		return nil
	}
	return within("")
}

// filtered is the prefix that a query's filter demands of IDs. Where it names IDs, it is the caller's
// prefix that all of them have.
func filtered(q *api.FindRequest, prefixes []string) string {
	if len(q.Filter) == 0 {
		return ""
	}
	f, err := query.ParseFilter(q.Filter, query.Options{Collation: q.Collation, Let: q.Let, Foreign: q.Foreign})
	if err != nil {
		return "" // the query is refused later, in words
	}
	if ids := WantedIDs(f); len(ids) > 0 {
		for _, p := range prefixes {
			if !slices.ContainsFunc(ids, func(id string) bool { return !strings.HasPrefix(id, p) }) {
				return p
			}
		}
	}
	return f.IDPrefix()
}

// overlap are the prefixes of what a caller may read of the documents with a prefix.
func overlap(prefix string, prefixes []string) (some []string) {
	for _, p := range prefixes {
		if strings.HasPrefix(prefix, p) {
			return []string{prefix}
		}
		if strings.HasPrefix(p, prefix) {
			some = append(some, p)
		}
	}
	return some
}

// common is what all prefixes begin with.
func common(prefixes []string) string {
	p := prefixes[0]
	for _, other := range prefixes[1:] {
		for !strings.HasPrefix(other, p) || !utf8.ValidString(p) {
			p = p[:len(p)-1]
		}
	}
	return p
}

// OnlyIDs is a filter that also demands one of some prefixes of the ID. Patterns compare bytes,
// whatever the query's collation is:
//
//	{$and: [{$and: [{}, {$or: [{_id: /^prefix/}, ...]}]}, filter]}
//
// A filter evaluates its $and conditions first, in order. The inner $and therefore keeps the user's filter
// away from other documents, on which it could fail.
func OnlyIDs(filter []byte, prefixes []string) []byte {
	and := func(b []byte) []byte {
		return doc.AppendArrayHead(doc.AppendString(doc.AppendMapHead(b, 1), "$and"), 2)
	}
	b := doc.AppendMapHead(and(and(nil)), 0)
	b = doc.AppendArrayHead(doc.AppendString(doc.AppendMapHead(b, 1), "$or"), len(prefixes))
	for _, p := range prefixes {
		b = doc.AppendMapHead(doc.AppendString(doc.AppendMapHead(b, 1), "_id"), 1)
		b = doc.AppendString(doc.AppendString(b, "$regex"), "^"+regexp.QuoteMeta(p))
	}
	if len(filter) == 0 {
		return doc.AppendMapHead(b, 0)
	}
	return append(b, filter...)
}

// ReadablePrefixes is what a connection's client may read of the documents with a prefix: those whose IDs begin
// with one of others, or (nil) all. allow has let the request pass; the client's rights may have changed
// since.
func (r *Authorizer) ReadablePrefixes(caller *Principal, collection, prefix string) ([]string, *api.Error) {
	s := r.ScopeOf(caller)
	if !s.all && s.user == nil {
		return nil, errNotLoggedIn
	}
	prefixes := overlap(prefix, s.readable(collection))
	switch {
	case len(prefixes) == 1 && prefixes[0] == prefix:
		return nil, nil
	case len(prefixes) == 0:
		return nil, Denial(s.user.Name, api.RightRead, collection)
	}
	return prefixes, nil
}

func BeginsWithOne(id string, prefixes []string) bool {
	return slices.ContainsFunc(prefixes, func(p string) bool { return strings.HasPrefix(id, p) })
}

// WantedIDs are those that a filter names, if it wants no others; else nil.
func WantedIDs(f *query.Filter) []string {
	values, ok := f.IDs()
	if !ok {
		return nil
	}
	ids := make([]string, 0, len(values))
	for _, v := range values {
		if id, err := doc.IDOf(v); err == nil && id != "" { // no document has another one
			ids = append(ids, id)
		}
	}
	slices.Sort(ids)
	return slices.Compact(ids)
}
