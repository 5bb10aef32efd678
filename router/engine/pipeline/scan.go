package pipeline

import (
	"context"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/query"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router/engine/exec"
	"github.com/impossibledb/idb/txn/hlc"
)

// Pages is the operator at a leaf of a query. Each batch is one page of a find.
type Pages struct {
	Read    func(context.Context, api.FindRequest) (*api.FindPage, error)
	Request api.FindRequest // Limit counts the documents of all pages

	next, last position // of the next page, and of the one before
}

// longReader is the FindRequest.Reader of a query that will read on, so that exec holds its history.
const longReader = "a query"

// position is where a page begins.
type position struct {
	cursor []byte
	before uint64 // documents of earlier pages
	ended  bool
}

// Next implements exec.Operator.
func (p *Pages) Next(ctx context.Context, out *exec.Batch) error {
	for out.Docs = nil; len(out.Docs) == 0 && !p.next.ended; {
		req := p.Request
		if len(p.next.cursor) > 0 {
			req.Cursor, req.After = p.next.cursor, ""
		}
		if _, natural := doc.Field(req.Sort, api.Natural); (natural || len(req.Sort) == 0) && req.MaxDocs == 0 { // a sorted page may cost a scan, so exec sizes it
			// Pages grow, because each one seeks in every partition.
			if req.MaxDocs, req.MaxBytes = 1000, 1<<20; p.next.before > 0 {
				req.MaxDocs, req.MaxBytes = uint32(min(max(3*p.next.before, 1000), pageSize)), 4<<20
			}
		}
		if req.Limit > 0 {
			req.Limit -= p.next.before
		} else if req.Reader == "" {
			req.Reader = longReader
		}
		page, err := p.Read(ctx, req)
		if err != nil {
			return err
		}
		out.Docs = page.Docs
		n := uint64(len(out.Docs))
		p.last, p.next = p.next, position{page.Cursor, p.next.before + n, len(page.Cursor) == 0 || req.Limit > 0 && n >= req.Limit}
	}
	return nil
}

// Close implements exec.Operator.
func (p *Pages) Close() { p.next.ended = true }

// Scan is a Source of the whole documents, with _id, that a request finds.
type Scan struct {
	snapshot *Snapshot
	pages    Pages
	page     exec.Batch // what is left of it
	returned uint64     // documents
	buffer   doc.Raw    // of the last document
	meta     bool       // documents carry their $meta values

	partitions []placement.PartitionID // nil: all
}

// Scan returns the documents of a request, which the first Next sends.
func (s *Snapshot) Scan(req api.FindRequest, uses *[]api.IndexUse) *Scan {
	found := &Scan{snapshot: s, pages: Pages{Request: req}}
	found.pages.Read = func(ctx context.Context, req api.FindRequest) (*api.FindPage, error) {
		if found.partitions != nil {
			ctx = exec.InPartitions(ctx, &req, found.partitions)
		}
		return s.Read(ctx, req, uses)
	}
	return found
}

// Next implements Source.
func (s *Scan) Next(ctx context.Context) (doc.Raw, error) {
	for len(s.page.Docs) == 0 {
		if err := s.pages.Next(ctx, &s.page); err != nil || len(s.page.Docs) == 0 {
			return nil, err
		}
		repeated := s.returned - s.pages.last.before // after Held has dropped the page
		s.page.Docs = s.page.Docs[min(repeated, uint64(len(s.page.Docs))):]
	}
	d, req := &s.page.Docs[0], &s.pages.Request
	s.page.Docs = s.page.Docs[1:]
	s.returned++
	if s.meta {
		return query.WithMeta(s.whole(d, req), d.Meta), nil
	}
	return s.whole(d, req), nil
}

// whole is a document as the request shows it.
func (s *Scan) whole(d *api.Document, req *api.FindRequest) doc.Raw {
	switch {
	case len(req.Fields) > 0:
		return d.Body
	case req.Foreign:
		s.buffer = doc.AppendForeign(s.buffer[:0], d.ID, d.Body)
	default:
		meta := doc.Meta{ID: d.ID, Version: d.Version, Created: hlc.Timestamp(d.CreatedAt), Updated: hlc.Timestamp(d.UpdatedAt)}
		s.buffer = doc.Form2.AppendDocument(s.buffer[:0], meta, d.Body)
	}
	return s.buffer
}

// NeedsPage reports whether Next has returned documents, and needs another request for more.
func (s *Scan) NeedsPage() bool {
	return len(s.page.Docs) == 0 && s.returned > 0 && s.returned == s.pages.next.before && !s.pages.next.ended
}

// Held implements Source. Only a page with a timestamp can be read again.
func (s *Scan) Held(lean bool) (size int) {
	s.buffer = nil
	if lean && len(s.page.Docs) > 0 && s.snapshot.At != 0 && !s.snapshot.InTransaction {
		s.page.Docs, s.pages.next = nil, s.pages.last
	}
	for i := range s.page.Docs {
		size += len(s.page.Docs[i].ID) + len(s.page.Docs[i].Body)
	}
	return size
}

// Close implements Source.
func (s *Scan) Close() {
	s.page.Docs = nil
	s.pages.Close()
}
