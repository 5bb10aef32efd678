package dashboard

import (
	"bytes"
	"cmp"
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"strings"
	"time"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
)

// What one answer has at most.
const (
	maxDocuments   = 1000
	maxAnswerBytes = 8 << 20 // about; of documents, what the servers give at once comes on top
	maxVersions    = 200
)

type collectionView struct {
	Name      string   `json:"name"`
	Separator string   `json:"separator,omitempty"`
	Retention uint64   `json:"retention,omitempty"` // seconds; 0: the cluster's default
	Forever   bool     `json:"forever,omitempty"`   // all history is kept
	Unique    []string `json:"unique,omitempty"`
}

func collections(ctx context.Context, db *client.DB, _ struct{}) (any, error) {
	all, err := db.Collections(ctx)
	if err != nil {
		return nil, err
	}
	out := make([]collectionView, 0, len(all))
	for _, c := range all {
		if c.Dropping {
			continue
		}
		v := collectionView{Name: c.Name, Separator: c.Options.Separator, Retention: c.Options.RetentionSeconds}
		if v.Retention == client.RetainForever {
			v.Retention, v.Forever = 0, true
		}
		for _, u := range c.Options.Unique {
			v.Unique = append(v.Unique, strings.Join(u.Fields, ","))
		}
		out = append(out, v)
	}
	return out, nil
}

// sizes counts documents and bytes of some collections; 0 of those that the user may not read.
func sizes(ctx context.Context, db *client.DB, q struct{ Collections []string }) (any, error) {
	type size struct {
		Documents uint64 `json:"documents"`
		Bytes     uint64 `json:"bytes"`
	}
	out := map[string]size{}
	for _, name := range q.Collections[:min(len(q.Collections), 100)] {
		s, err := db.Collection(name).Stats(ctx)
		if err == nil {
			out[name] = size{s.Documents, s.Bytes}
		}
	}
	return out, nil
}

// queryAsk is a query as the editor has it: a filter, or a pipeline if Text is an array.
type queryAsk struct {
	Collection string
	Text       string
	Sort       []string
	Fields     []string
	Limit      int
	Cursor     string
	At         int64 // Unix milliseconds; 0: now
	Explain    bool  // say how the documents were found
	PlanOnly   bool  // and do not look for them
}

type queryReply struct {
	Documents []json.RawMessage `json:"documents"`
	IDs       []string          `json:"ids,omitempty"` // of the documents, as doc.FormatID writes them; not of a pipeline
	More      bool              `json:"more,omitempty"`
	Cursor    string            `json:"cursor,omitempty"`
	Micros    int64             `json:"micros"`
	Cost      *client.Cost      `json:"cost,omitempty"`
	Uses      []client.IndexUse `json:"uses,omitempty"`   // how each shard group found them
	Stages    []client.StageRun `json:"stages,omitempty"` // of a pipeline
}

func query(ctx context.Context, db *client.DB, q queryAsk) (any, error) {
	text := cmp.Or(strings.TrimSpace(q.Text), "{}")
	parsed, err := doc.Form2.FromJSON([]byte(text))
	if err != nil {
		return nil, api.Refuse(api.CodeBadQuery, "%v", err)
	}
	q.Limit = min(max(q.Limit, 1), maxDocuments)
	out := &queryReply{Documents: []json.RawMessage{}}
	start := time.Now()
	if parsed.Kind() == doc.KindArray {
		err = aggregate(ctx, db, &q, parsed, out)
	} else {
		err = find(ctx, db, &q, parsed, out)
	}
	out.Micros = time.Since(start).Microseconds()
	return out, err
}

func find(ctx context.Context, db *client.DB, q *queryAsk, filter client.Raw, out *queryReply) error {
	var cost client.Cost
	options := []client.ReadOption{client.Limit(q.Limit), client.CostTo(&cost)}
	if len(q.Sort) > 0 {
		options = append(options, client.Sort(q.Sort...))
	}
	if len(q.Fields) > 0 {
		options = append(options, client.Fields(q.Fields...))
	}
	if q.Cursor != "" {
		cursor, err := base64.RawURLEncoding.DecodeString(q.Cursor)
		if err != nil {
			return api.Refuse(api.CodeBadCursor, "invalid cursor (run the query again)")
		}
		options = append(options, client.FromCursor(cursor))
	} else if q.At != 0 {
		options = append(options, client.AtTime(time.UnixMilli(q.At)))
	}
	if q.Explain || q.PlanOnly {
		options = append(options, client.ExplainTo(&out.Uses))
	}
	if q.PlanOnly {
		options = append(options, client.PlanOnly())
	}
	it := db.Collection(q.Collection).FindIterator(filter, options...)
	size := 0
	// A cursor leads to the beginning of what the servers have answered at once: that is shown whole.
	for (size < maxAnswerBytes || it.Held() > 0) && it.Next(ctx) {
		text := it.Document().JSON()
		size += len(text)
		out.Documents, out.IDs = append(out.Documents, text), append(out.IDs, doc.FormatID(it.Document().ID))
	}
	if err := it.Err(); err != nil {
		return err
	}
	if out.Cost = &cost; len(out.Documents) > 0 && it.More() {
		out.More, out.Cursor = true, base64.RawURLEncoding.EncodeToString(it.Cursor())
	}
	return nil
}

func aggregate(ctx context.Context, db *client.DB, q *queryAsk, pipeline client.Raw, out *queryReply) error {
	var options []client.ReadOption
	if q.Explain || q.PlanOnly {
		options = append(options, client.StagesTo(&out.Stages))
	}
	if q.At != 0 {
		options = append(options, client.AtTime(time.UnixMilli(q.At)))
	}
	stages, err := limited(pipeline, q.Limit+1)
	if err != nil {
		return err
	}
	size := 0
	for result, err := range db.Collection(q.Collection).Aggregate(ctx, stages, options...) {
		if err != nil {
			return err
		}
		if len(out.Documents) == q.Limit || size >= maxAnswerBytes {
			out.More = true
			break
		}
		text := doc.Form2.AppendJSON(nil, result)
		size += len(text)
		out.Documents = append(out.Documents, text)
	}
	return nil
}

// limited has the servers give no more results of a pipeline than that. Without a limit they give up
// where the results are large, however few are shown.
func limited(pipeline client.Raw, most int) (stages []any, err error) {
	last := ""
	for it := pipeline.Iter(); it.Next(); {
		stages, last = append(stages, it.Value()), ""
		if one := it.Value().Iter(); it.Value().Kind() == doc.KindMap && one.Next() {
			last = string(one.Key())
		}
	}
	if last == "$out" || last == "$merge" { // the page runs a query again for each look at it
		return nil, api.Refuse(api.CodeBadQuery, "the query editor is read-only (use idb aggregate to run a pipeline with %s)", last)
	}
	return append(stages, client.D{"$limit": most}), nil
}

// documentAsk names a document, perhaps an old version. IDs are as doc.FormatID writes them.
type documentAsk struct {
	Collection string
	ID         string
	Before     uint64 // of history: only older versions; 0: all
}

type documentView struct {
	ID      string `json:"id"`
	Version uint64 `json:"version"`
	Updated int64  `json:"updated"` // Unix milliseconds
	Deleted bool   `json:"deleted,omitempty"`
	Text    string `json:"text"` // its fields as JSON for people; numbers are as they are stored
}

func viewOf(d *client.Document) documentView {
	v := documentView{ID: doc.FormatID(d.ID), Version: d.Version, Updated: d.UpdatedAt.Time().UnixMilli(), Deleted: d.Deleted}
	if !d.Deleted {
		var b bytes.Buffer
		_ = json.Indent(&b, doc.Form2.AppendJSON(nil, d.Body()), "", "  ") // it is JSON
		v.Text = b.String()
	}
	return v
}

func document(ctx context.Context, db *client.DB, q documentAsk) (any, error) {
	id, err := doc.ParseID(q.ID)
	if err != nil {
		return nil, api.Refuse(api.CodeBadID, "%v", err)
	}
	if q.Collection == api.SessionRecords { // the node's client may read them for any user
		return nil, api.Refuse(api.CodeNotAllowed, "permission denied: only the server reads %s by ID", api.SessionRecords)
	}
	d, err := db.Collection(q.Collection).Get(ctx, id)
	if err != nil {
		return nil, err
	}
	return viewOf(d), nil
}

func history(ctx context.Context, db *client.DB, q documentAsk) (any, error) {
	id, err := doc.ParseID(q.ID)
	if err != nil {
		return nil, api.Refuse(api.CodeBadID, "%v", err)
	}
	options := []client.ReadOption{client.Limit(maxVersions)}
	if q.Before != 0 {
		options = append(options, client.Before(q.Before))
	}
	out, size := []documentView{}, 0
	for d, err := range db.Collection(q.Collection).History(ctx, id, options...) {
		if err != nil {
			return nil, err
		}
		out = append(out, viewOf(d))
		if size += len(out[len(out)-1].Text); size >= maxAnswerBytes {
			break
		}
	}
	return out, nil
}

// writeAsk changes one document. Text is its JSON, as somebody has typed it.
type writeAsk struct {
	Collection string
	ID         string // empty: as in Text, or a new one
	Text       string
	IfVersion  uint64 // 0: there must be no such document
	Restore    uint64 // this version is to be the newest again
	Delete     bool
}

func write(ctx context.Context, db *client.DB, q writeAsk) (any, error) {
	id, err := "", error(nil)
	if q.ID != "" {
		if id, err = doc.ParseID(q.ID); err != nil {
			return nil, api.Refuse(api.CodeBadID, "%v", err)
		}
	}
	c := db.Collection(q.Collection)
	var done client.Result
	switch {
	case q.Restore != 0:
		done, err = c.Restore(ctx, id, q.Restore, client.IfVersion(q.IfVersion))
	case q.Delete:
		done, err = c.Delete(ctx, id, client.IfVersion(q.IfVersion))
	case q.IfVersion == 0:
		done, err = c.Insert(ctx, id, json.RawMessage(q.Text))
	default:
		done, err = c.Put(ctx, id, json.RawMessage(q.Text), client.IfVersion(q.IfVersion))
	}
	if err != nil {
		return nil, err
	}
	return map[string]any{"id": doc.FormatID(done.ID), "version": done.Version}, nil
}

// imported is what became of a part of a file.
type imported struct {
	Inserted int    `json:"inserted"`
	Present  int    `json:"present"` // their IDs are taken; they stay as they are
	Refused  int    `json:"refused"`
	Error    string `json:"error,omitempty"` // of the first that was refused
}

// importDocuments inserts documents: a JSON array of them, or one on each line.
func importDocuments(ctx context.Context, db *client.DB, q struct{ Collection, Text string }) (any, error) {
	var all []json.RawMessage
	if text := strings.TrimSpace(q.Text); strings.HasPrefix(text, "[") {
		if err := json.Unmarshal([]byte(text), &all); err != nil {
			return nil, api.Refuse(api.CodeBadRequest, "the file is not valid JSON: %v (use idb import for other formats)", err)
		}
	} else {
		for line := range strings.Lines(text) {
			if line = strings.TrimSpace(line); line != "" {
				all = append(all, json.RawMessage(line))
			}
		}
	}
	b, c := db.Bulk(), db.Collection(q.Collection)
	for _, d := range all {
		b.Insert(c, "", d)
	}
	res, err := b.Do(ctx)
	if failed := (*client.BulkError)(nil); err != nil && !errors.As(err, &failed) {
		return nil, err
	}
	var out imported
	for i := range res.Items {
		switch err := res.Items[i].Err; {
		case err == nil:
			out.Inserted++
		case errors.Is(err, client.ErrAlreadyExists):
			out.Present++
		default:
			out.Refused++
			out.Error = cmp.Or(out.Error, err.Error())
		}
	}
	return out, nil
}

func createCollection(ctx context.Context, db *client.DB, q struct {
	Name, Separator string
	Retention       uint64
}) (any, error) {
	_, err := db.CreateCollection(ctx, q.Name, client.CollectionOptions{Separator: q.Separator, RetentionSeconds: q.Retention})
	return nil, err
}

func dropCollection(ctx context.Context, db *client.DB, q struct{ Name string }) (any, error) {
	return nil, db.DropCollection(ctx, q.Name)
}
