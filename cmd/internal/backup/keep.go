package backup

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"

	"github.com/impossibledb/idb/client"
)

// Verify reads every file of every backup and compares it with its checksum. With the key (or
// if there is none) it also reads the documents. damaged is told of each file that is
// not what was written.
func Verify(ctx context.Context, s Store, key *Key, p *Progress, damaged func(error)) (copies []*Copy, files int, err error) {
	all, err := List(ctx, s, key)
	if err != nil {
		return nil, 0, err
	}
	if len(all) == 0 {
		return nil, 0, ErrNone
	}
	for _, c := range all {
		if c.Previous != "" && !slices.ContainsFunc(all, func(o *Copy) bool { return o.ID == c.Previous }) &&
			slices.ContainsFunc(c.Collections, func(x Collection) bool { return x.Has == Changes }) {
			damaged(&FileError{s.String(), copyName(c.Previous), fmt.Errorf("it is missing, and the incremental backup %s depends on it: %w", c.ID, ErrDamaged)})
		}
		for _, x := range c.every() {
			for _, f := range x.all() {
				files++
				err := f.check(ctx, s, func(n int64) { p.Bytes.Add(n) })
				if err == nil && key.Public() == c.Key {
					err = f.read(ctx, s, key, p)
				}
				if ctx.Err() != nil {
					return all, files, ctx.Err()
				}
				if err != nil {
					damaged(err)
				}
			}
		}
	}
	return all, files, nil
}

// read reads all documents of a file.
func (f *File) read(ctx context.Context, s Store, key *Key, p *Progress) error {
	r, err := f.open(ctx, s, key)
	if err != nil {
		return err
	}
	n := uint64(0)
	for err == nil {
		if _, err = r.next(); err == nil {
			n++
			p.Records.Add(1)
		}
	}
	if errors.Is(err, io.EOF) {
		err = nil
		if n != f.Records {
			err = fmt.Errorf("it has %d documents instead of %d: %w", n, f.Records, ErrDamaged)
		}
	}
	if err = errors.Join(err, r.Close()); err != nil {
		return &FileError{s.String(), f.Name, err}
	}
	return nil
}

// Expire deletes the backups that are not needed to restore any moment from a time on. It never
// deletes the last one, nor a file that idb did not write.
func Expire(ctx context.Context, s Store, before client.Timestamp) (gone []*Copy, err error) {
	ctx, unlock, err := s.Lock(ctx)
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(unlock(), err) }()
	all, err := List(ctx, s, nil)
	if err != nil {
		return nil, err
	}
	if len(all) == 0 {
		return nil, ErrNone
	}
	needed := map[string]bool{}
	for i, c := range all {
		// A moment between two copies needs the later one, and what it continues.
		if c.Time >= before || i == len(all)-1 {
			need(all, c, needed)
		}
		if i > 0 && all[i-1].Time < before && before < c.Time {
			need(all, all[i-1], needed)
		}
	}
	for _, c := range slices.Backward(all) { // so that at every moment those are there that a copy continues
		if needed[c.ID] {
			continue
		}
		// The manifest goes first, so that no backup is listed without its files.
		names := []string{copyName(c.ID)}
		for _, x := range c.every() {
			names = append(names, namesOf(c.ID, x.all())...)
		}
		if err := s.Remove(ctx, names...); err != nil {
			return gone, err
		}
		gone = slices.Insert(gone, 0, c)
	}
	// An interrupted Expire leaves files without a manifest. Those of an unfinished backup are newer
	// than the last one.
	return gone, removeOrphans(ctx, s, func(id string) bool { return id < all[len(all)-1].ID && !needed[id] })
}

// need marks a copy and those that it continues.
func need(all []*Copy, c *Copy, needed map[string]bool) {
	for !needed[c.ID] {
		needed[c.ID] = true
		if c.All() {
			return
		}
		i := slices.IndexFunc(all, func(o *Copy) bool { return o.ID == c.Previous })
		if i < 0 {
			return
		}
		c = all[i]
	}
}
