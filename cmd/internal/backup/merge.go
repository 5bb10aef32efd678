package backup

import (
	"container/heap"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
)

// filesAtOnce bounds what a merge holds open.
var filesAtOnce = 2000

// input is a file to be merged, and where it lies.
type input struct {
	File
	store Store
	key   *Key
}

// mergeAll merges any number of files, as of a time. If there are too many to be open at
// once, also for the store, it merges some of them into one first, in a temporary folder: encrypted, for the
// copy may be. done closes the files and removes the folder.
func mergeAll(ctx context.Context, s Store, files []File, key *Key, at uint64) (m *merge, done func() error, err error) {
	in := make([]input, len(files))
	for i, f := range files {
		in[i] = input{f, s, key}
	}
	most, dir := filesAtOnce, "" // RemoveAll ignores an empty path
	var own *Key
	for n := 0; ; n++ {
		if len(in) <= most {
			if m, err = openMerge(ctx, in); err == nil {
				return m, func() error { return errors.Join(m.Close(), os.RemoveAll(dir)) }, nil
			}
		} else {
			if dir == "" {
				if dir, err = os.MkdirTemp("", "idb-restore-"); err == nil {
					own, err = NewKey()
				}
			}
			var one input
			if err == nil {
				one, err = mergeInto(ctx, OpenDir(dir), fmt.Sprintf("%06d", n), own, in[:most], at)
			}
			if err == nil {
				in = append(in[most:], one)
				continue
			}
		}
		crowded := (*crowdedError)(nil)
		if !errors.As(err, &crowded) || crowded.open < 4 {
			return nil, nil, errors.Join(err, os.RemoveAll(dir))
		}
		most, err = crowded.open/2, nil
	}
}

// crowdedError says that a store refuses to open a file beside others.
type crowdedError struct {
	open int // others
	error
}

func (e *crowdedError) Unwrap() error { return e.error }

// mergeInto writes what these files have of a time into one.
func mergeInto(ctx context.Context, to Store, name string, key *Key, in []input, at uint64) (out input, err error) {
	m, err := openMerge(ctx, in)
	if err != nil {
		return input{}, err
	}
	defer func() { err = errors.Join(err, m.Close()) }()
	f, err := writeFile(ctx, to, name, key, func(w *recordWriter) error {
		for {
			r, err := m.newest(at)
			if errors.Is(err, io.EOF) {
				return nil
			}
			if err == nil {
				err = w.write(r)
			}
			if err = errors.Join(err, ctx.Err()); err != nil {
				return err
			}
		}
	})
	return input{f, to, key}, err
}

// merge reads files side by side, in order of ID and time.
type merge struct {
	open []*source // a heap by their next record
	all  []*source
}

type source struct {
	from input
	*openFile
	record *Record // the next one, without its document
}

func openMerge(ctx context.Context, in []input) (m *merge, err error) {
	m = &merge{}
	for _, from := range in {
		f, err := from.open(ctx, from.store, from.key)
		if errors.Is(err, errBusy) {
			err = &crowdedError{len(m.all), err}
		}
		if err != nil {
			return nil, errors.Join(err, m.Close())
		}
		src := &source{from: from, openFile: f}
		m.all = append(m.all, src)
		switch src.record, err = f.head(); {
		case err == nil:
			m.open = append(m.open, src)
		case !errors.Is(err, io.EOF):
			return nil, errors.Join(&FileError{from.store.String(), from.Name, err}, m.Close())
		}
	}
	heap.Init(m)
	return m, nil
}

// Len, Less, Swap, Push and Pop are heap.Interface.
func (m *merge) Len() int           { return len(m.open) }
func (m *merge) Less(i, j int) bool { return m.open[i].record.compare(m.open[j].record) < 0 }
func (m *merge) Swap(i, j int)      { m.open[i], m.open[j] = m.open[j], m.open[i] }
func (m *merge) Push(x any)         { m.open = append(m.open, x.(*source)) }
func (m *merge) Pop() any {
	x := m.open[len(m.open)-1]
	m.open = m.open[:len(m.open)-1]
	return x
}

// step takes the next record of all files.
func (m *merge) step() (*Record, error) {
	src := m.open[0]
	r := src.record
	err := src.fill(r)
	if err == nil {
		src.record, err = src.head()
	}
	if errors.Is(err, io.EOF) {
		heap.Pop(m)
		return r, nil
	}
	if err != nil {
		return nil, &FileError{src.from.store.String(), src.from.Name, err}
	}
	heap.Fix(m, 0)
	return r, nil
}

// at is the next document that existed at a time, as it was then; io.EOF: there is none.
func (m *merge) at(t uint64) (*Record, error) {
	for {
		if r, err := m.newest(t); err != nil || !r.Deleted {
			return r, err
		}
	}
}

// newest is the next document's last record up to a time, which may be its deletion.
func (m *merge) newest(t uint64) (*Record, error) {
	for len(m.open) > 0 {
		id := m.open[0].record.ID
		var newest *Record
		for len(m.open) > 0 && m.open[0].record.ID == id {
			r, err := m.step()
			if err != nil {
				return nil, err
			}
			if r.Time <= t {
				newest = r // they come in order of time
			}
		}
		if newest != nil {
			return newest, nil
		}
	}
	return nil, io.EOF
}

// Close closes all files.
func (m *merge) Close() (err error) {
	for _, s := range m.all {
		err = errors.Join(err, s.Close())
	}
	return err
}
