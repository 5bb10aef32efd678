package transfer

import (
	"context"
	"hash/maphash"
	"slices"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/cmd/internal/exit"
	"github.com/impossibledb/idb/fsm/validator"
)

// survey is what a dry run learns about the fields of the documents. It belongs
// to one goroutine.
type survey struct {
	fields []SurveyField
	places map[string]int // of paths in fields
	more   bool           // there are more fields than MaxSurveyed
	count  int            // documents so far; several may share a line
}

// MaxSurveyed bounds the fields: some files have IDs as names.
const MaxSurveyed = 1000

// SurveyField is one field of the documents. Elements of arrays count together,
// as tags[].
type SurveyField struct {
	Field     string       `json:"field"`
	Documents int          `json:"documents"`
	Types     []SurveyType `json:"types"`
	Example   string       `json:"example,omitempty"`

	last int // the document that had it last
}

type SurveyType struct {
	Type  string `json:"type"`
	Count int    `json:"count"`
}

func (s *survey) add(item importItem) {
	if s.places == nil {
		s.places = map[string]int{}
	}
	s.count++
	var paths []string // of what is open
	for w := item.body.Walk(); w.Next(); {
		if w.Ended() {
			paths = paths[:len(paths)-1]
			continue
		}
		path := ""
		if len(paths) > 0 {
			if path = paths[len(paths)-1]; w.Name() == nil {
				path += "[]"
			} else if path += "." + string(w.Name()); len(paths) == 1 {
				path = path[1:]
			}
			s.note(path, w.Kind(), w.Value())
		}
		if w.Kind() == doc.KindMap || w.Kind() == doc.KindArray {
			paths = append(paths, path)
		}
	}
}

func (s *survey) note(path string, kind doc.Kind, value doc.Raw) {
	at, ok := s.places[path]
	if !ok {
		if len(s.fields) == MaxSurveyed {
			s.more = true
			return
		}
		at = len(s.fields)
		s.places[path] = at
		s.fields = append(s.fields, SurveyField{Field: path})
	}
	f := &s.fields[at]
	if f.last != s.count {
		f.last = s.count
		f.Documents++
	}
	i := slices.IndexFunc(f.Types, func(t SurveyType) bool { return t.Type == kind.String() })
	if i < 0 {
		i = len(f.Types)
		f.Types = append(f.Types, SurveyType{Type: kind.String()})
	}
	f.Types[i].Count++
	if f.Example == "" && value != nil && kind != doc.KindNull {
		const shown = 30
		r := []rune(string(doc.Form2.AppendJSON(nil, value[:len(value):len(value)])))
		if len(r) > shown {
			r = append(r[:shown], '…')
		}
		f.Example = string(r)
	}
}

// dryStore answers what a collection would, and writes nothing.
type dryStore struct {
	*clientStore
	schema *validator.Validator // nil: none
	// written has the documents that would be there by now, as hashes of their IDs
	// and bodies; the first maxRemembered of them.
	written map[uint64]uint64
}

// maxRemembered bounds the memory of a dry run, to some 200 MiB.
const maxRemembered = 4 << 20

var drySeed = maphash.MakeSeed()

func (s *dryStore) read(ctx context.Context, items []importItem) ([]doc.Raw, error) {
	stored, err := s.clientStore.read(ctx, items)
	if exit.HasCode(err, api.CodeCollectionNotFound) {
		return make([]doc.Raw, len(items)), nil
	}
	return stored, err
}

func (s *dryStore) insert(ctx context.Context, items []importItem) ([]error, error) {
	stored, err := s.read(ctx, items)
	if err != nil {
		return nil, err
	}
	if s.written == nil {
		s.written = map[uint64]uint64{}
	}
	out := make([]error, len(items))
	for i, item := range items {
		id, body := maphash.String(drySeed, item.id), maphash.Bytes(drySeed, item.body)
		before, again := s.written[id]
		switch {
		case again && before == body || item.same(stored[i]):
			out[i] = errUnchanged
		case again || stored[i] != nil:
			out[i] = &api.Error{Code: api.CodeAlreadyExists, Message: "exists"}
		default:
			if out[i] = s.violation(ctx, item); out[i] == nil && len(s.written) < maxRemembered {
				s.written[id] = body
			}
		}
	}
	return out, nil
}

func (s *dryStore) put(ctx context.Context, items []importItem) ([]error, error) {
	out := make([]error, len(items))
	for i := 0; i < len(items) && s.schema != nil && !s.schema.Moderate; i++ {
		out[i] = s.violation(ctx, items[i])
	}
	return out, nil
}

func (s *dryStore) merge(_ context.Context, items []importItem) ([]error, error) {
	return make([]error, len(items)), nil
}
