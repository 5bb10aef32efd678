package transfer

import (
	"context"
	"io"
	"iter"
	"time"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/cmd/internal/exit"
	"github.com/impossibledb/idb/cmd/internal/parquet"
)

// WriteParquet writes documents as rows of a table.
func WriteParquet(w io.Writer, all iter.Seq[doc.Raw]) error {
	var s parquet.Schema
	for d := range all {
		s.Add(d)
	}
	out, err := parquet.NewWriter(w, &s)
	if err != nil {
		return exit.Refusedf("cannot write Parquet: %w", err)
	}
	for d := range all {
		if err := out.Write(d); err != nil {
			return err
		}
	}
	return out.Close()
}

// counted counts the bytes that go through it.
type counted struct {
	io.Writer
	n int64
}

func (c *counted) Write(p []byte) (int, error) {
	n, err := c.Writer.Write(p)
	c.n += int64(n)
	return n, err
}

// forerunnerEvery is less than the minute for which servers keep history for a scan that pauses.
const forerunnerEvery = 15 * time.Second

// writeTable reads the collection twice at one instant: first for the columns.
func (e *exportRun) writeTable(ctx context.Context, w io.Writer) (int64, error) {
	var s parquet.Schema
	// The servers keep what a scan reads until it has come to its end. So that they keep it for the second
	// one too, that has a forerunner, which takes a document now and then.
	var forerunner *client.Iterator
	var next time.Time
	at, err := e.rows(ctx, e.Read, func(d doc.Raw, at client.Timestamp) error {
		if now := time.Now(); now.After(next) {
			if forerunner == nil {
				forerunner = e.coll.Iterator(append(e.Read[:len(e.Read):len(e.Read)], client.AtTimestamp(at), client.PageSize(1), client.NoBody())...)
			}
			forerunner.Resume()
			forerunner.Next(ctx) // if the history is gone, the others say so
			next = now.Add(forerunnerEvery)
		}
		s.Add(d)
		return nil
	})
	if err != nil {
		return 0, err
	}
	size := &counted{Writer: w}
	out, err := parquet.NewWriter(size, &s)
	if err != nil {
		return 0, exit.Refusedf("%s: cannot write Parquet: %w", e.coll.Name(), err)
	}
	read := append(e.Read[:len(e.Read):len(e.Read)], client.AtTimestamp(at))
	if _, err = e.rows(ctx, read, func(d doc.Raw, _ client.Timestamp) error { e.docs.Add(1); return out.Write(d) }); err == nil {
		err = out.Close()
	}
	return size.n, exit.Bare(err)
}

// rows calls fn with all documents and the instant that they are read at, and gives the instant.
func (e *exportRun) rows(ctx context.Context, read []client.ReadOption, fn func(doc.Raw, client.Timestamp) error) (client.Timestamp, error) {
	it := e.iterator(read)
	for e.next(ctx, it) {
		var whole doc.Raw
		if err := it.Decode(&whole); err != nil {
			return 0, err
		}
		id, body, err := doc.Form2.SplitMeta(whole)
		if err == nil {
			err = fn(doc.AppendForeign(nil, id, body), it.Timestamp())
		}
		if err != nil {
			return 0, err
		}
	}
	return it.Timestamp(), it.Err()
}
