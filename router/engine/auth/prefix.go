package auth

import (
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/access"
	"github.com/impossibledb/idb/fsm/query"
	"github.com/impossibledb/idb/placement"
)

// A role can have permissions on the documents whose IDs begin with a prefix. Its access rules hide the others.
// Unlike under a policy, a request that names only other IDs is denied, and a range of IDs is narrowed.

// confine restricts a request to the caller's prefixes, or denies it.
func confine(req api.Message, n requirement, prefixes []string, level placement.Level) *api.Error {
	within := func(id string) *api.Error {
		if beginsWithOne(id, prefixes) {
			return nil
		}
		return api.Refuse(api.CodeNotAllowed, "permission denied: the %s permission on %s covers only IDs that begin with %s (extend it with idb role grant)", n.rights, n.on, strings.Join(prefixes, " or "))
	}
	// narrow reduces a query's prefix to its readable part. If there are several parts, it returns them, and
	// the executor applies them.
	narrow := func(prefix *string) (several []string, e *api.Error) {
		some := access.Overlap(*prefix, prefixes)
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
	case *api.ScanRequest: // the executor scans several prefixes
		_, e := narrow(&q.Prefix)
		return e
	case *api.CountRequest: // the executor counts several prefixes
		_, e := narrow(&q.Prefix)
		return e
	case *api.FindRequest:
		if p := filterPrefix(q, prefixes); strings.HasPrefix(p, q.Prefix) {
			q.Prefix = p
		}
		several, e := narrow(&q.Prefix)
		if several != nil {
			if q.Prefix = commonPrefix(several); level < placement.Level4 { // older nodes know no access rules
				q.Filter = access.Confine(q.Filter, several)
			}
		}
		return e
	case *api.CommitRequest:
		for i := range q.Collections {
			c := &q.Collections[i]
			if c.Name != n.on {
				continue
			}
			if n.rights != api.RightRead {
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
	case *api.WatchRequest: // the feed omits other documents
		if q.Collection != "" {
			return nil
		}
	case *api.IndexesRequest:
		q.Progress = false // progress counts all documents
		return nil
	case *api.AlterRequest:
		if q.Action == api.AlterCreateImplicitly { // the first write follows
			return nil
		}
	case *api.ChangesRequest, // the feed omits other documents
		*api.EvaluateRequest,         // it reads no documents
		*api.CreateCollectionRequest: // the first write follows
		return nil
	}
	return within("")
}

// filterPrefix returns the ID prefix that a query's filter requires. If the filter lists IDs, that is the
// caller's prefix that all of them share.
func filterPrefix(q *api.FindRequest, prefixes []string) string {
	if len(q.Filter) == 0 {
		return ""
	}
	f, err := query.ParseFilter(q.Filter, query.Options{Collation: q.Collation, Let: q.Let, Foreign: q.Foreign, Text: true, Functions: query.Unresolved})
	if err != nil {
		return "" // the executor reports the error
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

// commonPrefix returns the longest common prefix that is valid UTF-8.
func commonPrefix(prefixes []string) string {
	p := prefixes[0]
	for _, other := range prefixes[1:] {
		for !strings.HasPrefix(other, p) || !utf8.ValidString(p) {
			p = p[:len(p)-1]
		}
	}
	return p
}

func beginsWithOne(id string, prefixes []string) bool {
	return slices.ContainsFunc(prefixes, func(p string) bool { return strings.HasPrefix(id, p) })
}

// WantedIDs returns the IDs that a filter is restricted to, or nil if it is not restricted.
func WantedIDs(f *query.Filter) []string {
	values, ok := f.IDs()
	if !ok {
		return nil
	}
	ids := make([]string, 0, len(values))
	for _, v := range values {
		if id, err := doc.StoredID(v); err == nil { // other values cannot be IDs
			ids = append(ids, id)
		}
	}
	slices.Sort(ids)
	return slices.Compact(ids)
}
