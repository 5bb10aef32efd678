package dashboard

import (
	"context"
	"strings"
	"time"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/txn/hlc"
)

// What a diff lists at most.
const (
	maxDifferences  = 200
	maxFieldChanges = 20
	maxExcerpt      = 200 // characters of a value
)

// abbreviate returns the beginning of a value as JSON, and empty for a missing one.
func abbreviate(v doc.Raw) string {
	if len(v) == 0 {
		return ""
	}
	text := v.String()
	if runes := []rune(text[:min(len(text), 4*maxExcerpt+4)]); len(runes) > maxExcerpt {
		return string(runes[:maxExcerpt]) + "…"
	}
	return text
}

// timestamp converts Unix milliseconds. Zero stays zero, which means now.
func timestamp(millis int64) client.Timestamp {
	if millis == 0 {
		return 0
	}
	return hlc.FromTime(time.UnixMilli(millis))
}

type diffSide struct {
	Collection, Database string
	At                   int64 // Unix milliseconds; 0: now
}

func (s diffSide) side() client.DiffSide {
	return client.DiffSide{Collection: s.Collection, Database: s.Database, At: timestamp(s.At)}
}

// diff lists the first differences between two collections, databases or moments.
func diff(ctx context.Context, db *client.DB, q struct{ From, To diffSide }) (any, error) {
	type field struct {
		Path string `json:"path"`
		Old  string `json:"old"`
		New  string `json:"new"`
	}
	type difference struct {
		Collection string  `json:"collection"`
		Kind       string  `json:"kind"`
		ID         string  `json:"id"`
		Change     string  `json:"change"`
		Fields     []field `json:"fields"`
		Omitted    int     `json:"omitted"` // further fields
	}
	all, more := []difference{}, false
	for d, err := range db.Diff(ctx, q.From.side(), q.To.side()) {
		if err != nil {
			return nil, err
		}
		if more = len(all) == maxDifferences; more {
			break
		}
		fields := d.Fields()
		one := difference{d.Collection, d.Kind, doc.FormatID(d.ID), d.Change(), []field{}, max(0, len(fields)-maxFieldChanges)}
		for _, f := range fields[:len(fields)-one.Omitted] {
			one.Fields = append(one.Fields, field{f.Path, abbreviate(f.Old), abbreviate(f.New)})
		}
		all = append(all, one)
	}
	return map[string]any{"differences": all, "more": more}, nil
}

func revert(ctx context.Context, db *client.DB, q struct {
	Collection, Where string
	To                int64 // Unix milliseconds
	DryRun            bool
}) (_ any, err error) {
	o := client.RevertOptions{To: timestamp(q.To), DryRun: q.DryRun}
	if strings.TrimSpace(q.Where) != "" {
		if o.Where, err = doc.Form2.FromJSON([]byte(q.Where)); err != nil {
			return nil, api.Refuse(api.CodeBadQuery, "%v", err)
		}
	}
	return db.Collection(q.Collection).Revert(ctx, o)
}

func branches(ctx context.Context, db *client.DB, _ struct{}) (any, error) {
	all, err := db.Branches(ctx)
	out := []map[string]any{}
	for _, b := range all {
		out = append(out, map[string]any{"name": b.Name, "source": b.Source, "at": b.At.Time().UnixMilli(), "collections": b.Sources})
	}
	return out, err
}

func createBranch(ctx context.Context, db *client.DB, q struct {
	Name        string
	Collections []string
	At          int64 // Unix milliseconds; 0: now
}) (any, error) {
	return db.CreateBranch(ctx, q.Name, client.BranchOptions{Collections: q.Collections, At: timestamp(q.At)})
}

func dropBranch(ctx context.Context, db *client.DB, q struct{ Name string }) (any, error) {
	return nil, db.DropBranch(ctx, q.Name)
}
