package parquet

import (
	"errors"
	"fmt"
	"io"

	"github.com/parquet-go/parquet-go"
	"github.com/parquet-go/parquet-go/compress"
	"github.com/parquet-go/parquet-go/format"
)

// column streams the values of one column of a row group. parquet-go's reader of rows would keep all values of a
// row, at 24 bytes each, and a few bytes of a file can stand for a list of millions.
type column struct {
	logical    format.LogicalTypeValue
	stringType stringType

	reader parquet.ColumnChunkValueReader
	buffer [64]parquet.Value
	ready  []parquet.Value // their bytes last until the buffer is filled again
	inRow  bool            // a value of the current row has been taken
	err    error           // io.EOF at the end of the row group
}

// peek returns the next value, or false at the end and after an error.
func (c *column) peek() (parquet.Value, bool) {
	for len(c.ready) == 0 && c.err == nil {
		var n int
		n, c.err = c.reader.ReadValues(c.buffer[:])
		c.ready = c.buffer[:n]
	}
	if len(c.ready) == 0 {
		return parquet.Value{}, false
	}
	return c.ready[0], true
}

var errUnevenColumns = errors.New("the Parquet file is damaged: its columns do not have the same rows")

// take consumes a value of the current row. Only the first has the repetition level 0.
func (c *column) take() (parquet.Value, error) {
	v, ok := c.peek()
	if !ok || c.inRow != (v.RepetitionLevel() > 0) {
		return v, c.damage()
	}
	c.ready, c.inRow = c.ready[1:], true
	return v, nil
}

// endRow skips what is left of the current row.
func (c *column) endRow() error {
	for {
		v, _ := c.peek()
		if c.inRow && v.RepetitionLevel() == 0 {
			c.inRow = false
			return c.readError() // the row may be incomplete
		}
		if _, err := c.take(); err != nil {
			return err
		}
	}
}

func (c *column) readError() error {
	if c.err == nil || c.err == io.EOF {
		return nil
	}
	return fmt.Errorf("the Parquet file cannot be read: %w", c.err)
}

// damage explains why the column lacks an expected value, or has an unexpected one.
func (c *column) damage() error {
	if err := c.readError(); err != nil {
		return err
	}
	return errUnevenColumns
}

// emptyPages is a codec that accepts no input. parquet-mr writes that for a version 2 page with only nulls.
type emptyPages struct{ compress.Codec }

func (c emptyPages) Decode(dst, src []byte) ([]byte, error) {
	if len(src) == 0 {
		return dst[:0], nil
	}
	return c.Codec.Decode(dst, src)
}

var codecs = parquet.FileCompressionCodecs(
	emptyPages{&parquet.Snappy}, emptyPages{&parquet.Gzip}, emptyPages{&parquet.Brotli},
	emptyPages{&parquet.Zstd}, emptyPages{&parquet.Lz4Raw},
)
