package pipeline

import (
	"bytes"
	"context"
	"slices"

	"github.com/impossibledb/idb/client/doc"
)

// table has documents of the other collection by the values of a field.
type table struct {
	memory   stageMemory
	whole    bool // all of the collection's
	tooLarge bool // even what tells where its documents are does not fit memory
	tooMuch  bool // what some documents look for is more than one may find
	docs     []doc.Raw
	file     *file  // has the documents behind docs; nil: there are none
	rest     []span // where they are
	by       map[string][]int
	null     []int // that match null; nil: not known yet
	size     int
}

// span is a part of a file.
type span struct {
	offset int64
	size   int
}

func (t *table) clear() {
	if t.file != nil {
		t.file.close()
	}
	t.tooMuch = false
	t.memory.release()
	t.whole, t.docs, t.file, t.rest, t.by, t.null, t.size = false, nil, nil, nil, nil, nil, 0
}

// load reads documents. must: the answer needs them, whatever memory they take; else those that
// do not fit go to a file, and it gives up a collection of too many.
func (t *table) load(ctx context.Context, j *joining, from Source, must bool) error {
	defer from.Close()
	t.clear()
	t.by = map[string][]int{}
	indexBytes := 0
	for {
		d, err := from.Next(ctx)
		if err != nil {
			return err
		}
		if d == nil {
			if t.whole = !must; t.file != nil {
				return t.file.flush()
			}
			return nil
		}
		const place = 100 // what it takes to find a document
		if must {
			if t.size += len(d) + place; t.size > maxFound {
				t.tooMuch = true
				return failed(10334, "one document finds more than %d MiB in %s (use a pipeline with a $limit)", maxFound>>20, j.collection)
			}
		}
		n := len(t.docs) + len(t.rest)
		switch {
		case must || t.file == nil && t.memory.fits(t.size+len(d)+place):
			if t.docs = append(t.docs, bytes.Clone(d)); !must {
				t.size += len(d) + place
			}
		case t.size+place > 2*t.memory.most():
			t.clear()
			t.tooLarge = true
			return nil
		default:
			if t.file == nil {
				if t.file, err = t.memory.newFile(); err != nil {
					return err
				}
			}
			if err := t.file.add(nil, d); err != nil {
				return err
			}
			t.size += place
			t.rest = append(t.rest, span{t.file.size - int64(len(d)), len(d)})
		}
		eachForeign(d, j.foreign, func(v doc.Raw) {
			key := string(j.keys.Append(nil, v))
			if list := t.by[key]; len(list) == 0 || list[len(list)-1] != n {
				if indexBytes += 8; len(list) == 0 {
					indexBytes += keyBytes + len(key)
				}
				t.by[key] = append(list, n)
			}
		})
		if must {
			if err := t.memory.reserve(t.size + indexBytes); err != nil {
				t.tooMuch = true
				return err
			}
		} else if t.memory.reserve(indexBytes) != nil {
			t.clear()
			t.tooLarge = true
			return nil
		}
	}
}

// at is a document by its number.
func (t *table) at(i int) (doc.Raw, error) {
	if i < len(t.docs) {
		return t.docs[i], nil
	}
	s := t.rest[i-len(t.docs)]
	return t.file.at(s.offset, s.size)
}

func (t *table) loaded() bool { return t.by != nil }

// places are the numbers of the documents that have one of the values, in order.
func (t *table) places(ctx context.Context, j *joining, values []doc.Raw) ([]int, error) {
	if len(values) > 1 {
		values = j.distinct(values)
	}
	var places []int
	for _, v := range values {
		if !isNull(v) {
			places = append(places, t.by[string(j.keys.Append(nil, v))]...)
			continue
		}
		if t.null == nil {
			t.null = []int{}
			for i := range len(t.docs) + len(t.rest) {
				d, err := t.at(i)
				if err != nil {
					return nil, err
				}
				ok, _, err := j.missing.MatchContext(ctx, d, doc.Meta{})
				if err != nil {
					return nil, err
				}
				if ok {
					t.null = append(t.null, i)
				}
			}
		}
		places = append(places, t.null...)
	}
	if len(values) > 1 {
		slices.Sort(places)
		places = slices.Compact(places)
	}
	return places, nil
}

// find is an array of the documents that have one of the values.
func (t *table) find(ctx context.Context, j *joining, values []doc.Raw, output *stageMemory) (doc.Raw, error) {
	places, err := t.places(ctx, j, values)
	if err != nil {
		return nil, err
	}
	found, size := make([]doc.Raw, len(places)), 0
	for i, at := range places {
		if found[i], err = t.at(at); err != nil {
			return nil, err
		}
		if size += len(found[i]); size > maxFound {
			return nil, failed(10334, "one document finds more than %d MiB in %s (use a pipeline with a $limit)", maxFound>>20, j.collection)
		}
	}
	if err := output.reserve(size); err != nil {
		return nil, err
	}
	return array(found), nil
}
