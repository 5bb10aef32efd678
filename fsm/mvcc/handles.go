package mvcc

import "github.com/cockroachdb/pebble/v2"

// The types of this package hold Pebble's objects in interfaces, and their methods name none of them. Go compiles
// the methods of a generic type again in every package that can reach it through fields and signatures, and
// Pebble's objects reach a thousand such methods.

// iterator is a *pebble.Iterator.
type iterator interface {
	First() bool
	SeekGE(key []byte) bool
	SeekPrefixGE(key []byte) bool
	SeekLT(key []byte) bool
	Next() bool
	NextPrefix() bool
	Prev() bool
	Valid() bool
	Key() []byte
	ValueAndErr() ([]byte, error)
	Error() error
	Close() error
}

// tableWriter is a *sstable.Writer.
type tableWriter interface {
	Set(key, value []byte) error
	Close() error
}

// These are not inlined, because that would name Pebble's types in the callers' packages.

//go:noinline
func iteratorOf(it iterator) *pebble.Iterator { return it.(*pebble.Iterator) }

//go:noinline
func dbOf(e *Engine) *pebble.DB { return e.db.(*pebble.DB) }

//go:noinline
func optionsOf(e *Engine) *pebble.Options { return e.po.(*pebble.Options) }

//go:noinline
func batchOf(b *Batch) *pebble.Batch { return b.b.(*pebble.Batch) }
