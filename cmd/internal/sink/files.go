package sink

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"time"

	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/cmd/internal/backup"
	"github.com/impossibledb/idb/cmd/internal/parquet"
	"github.com/impossibledb/idb/router/feature/cdc"
)

const (
	defaultFlushSeconds, maxFlushSeconds = 10, 3600
	// uploadTimeout bounds the writing of one file.
	uploadTimeout = 2 * time.Minute
	// maxParquetCells bounds the rows times the columns of a file, so that it is written well within uploadTimeout.
	maxParquetCells = 100_000_000
)

// files writes each batch as a file, which appears whole or not at all.
type files struct {
	config    cdc.SinkConfig
	store     backup.Store
	transport *http.Transport
}

func openFiles(c cdc.SinkConfig, getenv func(string) string, dial dialFunc) (*files, error) {
	if err := checkOptions(&c, "a folder or bucket", []string{formatJSONLines, formatParquet}, "flush"); err != nil {
		return nil, err
	}
	if c.FlushSeconds > maxFlushSeconds {
		return nil, fmt.Errorf("the flush interval is at most %d seconds", maxFlushSeconds)
	}
	if rest, isBucket := strings.CutPrefix(c.Destination, "s3://"); isBucket && (rest == "" || rest[0] == '/' || strings.ContainsAny(rest, "@?")) {
		return nil, errors.New("a bucket is s3://BUCKET/FOLDER, without credentials (each node has them in its environment)")
	}
	transport := &http.Transport{DialContext: dial, IdleConnTimeout: time.Minute}
	store, err := backup.OpenVia(c.Destination, getenv, transport)
	return &files{c, store, transport}, err
}

func (f *files) Describe() cdc.DestinationInfo {
	flush := time.Duration(cmp.Or(f.config.FlushSeconds, defaultFlushSeconds)) * time.Second
	return cdc.DestinationInfo{Address: f.store.String(), Format: f.config.Format, Collect: flush}
}

func (f *files) Close() { f.transport.CloseIdleConnections() }

// Deliver names a file after the sink, its start, and the numbers of the first and last event. So names sort
// in the order of the events, and a repeated batch replaces only a file with the same events.
func (f *files) Deliver(ctx context.Context, events []*cdc.SinkEvent) error {
	ctx, cancel := context.WithTimeout(ctx, uploadTimeout)
	defer cancel()
	c := &f.config
	name := fmt.Sprintf("%s-%s-%012d-%012d.%s", c.Name, c.Start.UTC().Format("20060102T150405.000Z"), events[0].Sequence, events[len(events)-1].Sequence, c.Format)
	write := f.writeLines
	if c.Format == formatParquet {
		write = f.writeParquet
	}
	err := f.store.Put(ctx, name, func(w io.Writer) error { return write(w, events) })
	for _, e := range events {
		e.Delivered = err == nil
	}
	return err
}

func (f *files) writeLines(w io.Writer, events []*cdc.SinkEvent) error {
	out := bufio.NewWriter(w)
	for _, e := range events {
		line, err := cloudEvent(&f.config, e)
		if err != nil {
			return err
		}
		_, _ = out.Write(append(line, '\n')) // Flush reports the error
	}
	return out.Flush()
}

func (f *files) writeParquet(w io.Writer, events []*cdc.SinkEvent) error {
	var schema parquet.Schema
	rows := make([]doc.Raw, len(events))
	for i, e := range events {
		rows[i] = parquetRow(&f.config, e)
		schema.Add(rows[i])
	}
	schema.LimitCells(maxParquetCells)
	out, err := parquet.NewWriter(w, &schema)
	if err != nil {
		return err
	}
	for _, row := range rows {
		if err := out.Write(row); err != nil {
			return err
		}
	}
	return out.Close()
}
