package pipeline

import (
	"bytes"
	"cmp"
	"container/heap"
	"slices"

	"github.com/impossibledb/idb/client/doc"
)

// sorter puts documents in the order of their keys. Documents with equal keys stay in the
// order in which they came. What memory does not hold lies in files, each in order.
type sorter struct {
	memory stageMemory
	most   int64 // only so many are wanted; 0: all
	items  []item
	size   int
	files  []*file
	bound  []byte // a document with this key, or a greater one, is not among the wanted ones; nil: none is known

	merge  merge // after sort
	at     int
	sorted bool
	err    error // of held, for next
}

type item struct {
	key []byte
	doc doc.Raw
}

// admits reports whether a document with this key may be among the wanted ones.
func (s *sorter) admits(key []byte) bool { return s.bound == nil || bytes.Compare(key, s.bound) < 0 }

func (s *sorter) add(key []byte, d doc.Raw) error {
	s.items = append(s.items, item{key, d})
	s.size += len(key) + len(d) + 64
	if s.most > 0 && s.most < 1<<20 && int64(len(s.items)) >= 2*s.most+1000 {
		s.order()
		for _, x := range s.items[s.most:] {
			s.size -= len(x.key) + len(x.doc) + 64
		}
		clear(s.items[s.most:])
		s.items = s.items[:s.most]
		s.bound = s.items[s.most-1].key
	}
	if s.memory.fits(s.size) {
		return nil
	}
	return s.spill()
}

func (s *sorter) order() {
	places := make([]int32, len(s.items)) // slices.SortStableFunc moves each item many times
	for i := range places {
		places[i] = int32(i)
	}
	slices.SortFunc(places, func(a, b int32) int {
		if c := bytes.Compare(s.items[a].key, s.items[b].key); c != 0 {
			return c
		}
		return cmp.Compare(a, b)
	})
	ordered := make([]item, len(s.items))
	for i, at := range places {
		ordered[i] = s.items[at]
	}
	copy(s.items, ordered)
}

func (s *sorter) spill() error {
	s.order()
	f, err := s.memory.newFile()
	if err != nil {
		return err
	}
	for i, x := range s.items {
		if err == nil && (s.most == 0 || int64(i) < s.most) {
			err = f.add(x.key, x.doc)
		}
	}
	if err = cmp.Or(err, f.flush(), s.memory.reserve(mergeBytesOf(append(s.files, f)))); err != nil {
		f.close()
		return err
	}
	s.files = append(s.files, f)
	clear(s.items)
	s.items, s.size = s.items[:0], 0
	return nil
}

// sort ends the adding.
func (s *sorter) sort() error {
	if s.sorted = true; len(s.files) == 0 {
		s.order()
		return nil
	}
	if len(s.items) > 0 {
		if err := s.spill(); err != nil {
			return err
		}
	}
	s.items = nil
	return s.merge.open(&s.memory, s.files)
}

// held is Source.Held. lean: results that wait in memory go to a file.
func (s *sorter) held(lean bool) int {
	if lean && s.sorted && len(s.files) == 0 && s.size > 2*fileBuffer && s.spill() == nil { // else they stay
		s.items, s.err = nil, s.merge.open(&s.memory, s.files)
	}
	return s.memory.unbudgeted(s.size) + s.memory.reserved
}

// next gives the next document with its key; false: there is none. Both are valid until the
// next call.
func (s *sorter) next() (item, bool, error) {
	if s.err != nil || s.most > 0 && int64(s.at) == s.most {
		return item{}, false, s.err
	}
	s.at++
	if len(s.files) == 0 {
		if len(s.items) == 0 {
			return item{}, false, nil
		}
		x := s.items[0]
		s.items[0] = item{}
		s.items, s.size = s.items[1:], s.size-len(x.key)-len(x.doc)-64
		return x, true, nil
	}
	return s.merge.next()
}

func (s *sorter) close() {
	s.memory.free()
	for _, f := range s.files {
		f.close()
	}
	s.items, s.size, s.files, s.merge = nil, 0, nil, merge{}
}

// merge reads several files that are in order as one.
type merge struct {
	heads []head
	moved bool // the first one was given, and has to move on
}

type head struct {
	*records
	number int
}

// mergeBytesOf is the memory that a merge of files needs: a buffer and a record of each.
func mergeBytesOf(files []*file) (bytes int) {
	for _, f := range files {
		bytes += fileBuffer + f.largest
	}
	return bytes
}

// open begins the merge. The stage's memory holds nothing else afterwards.
func (m *merge) open(held *stageMemory, files []*file) error {
	held.free()
	if err := held.reserve(mergeBytesOf(files)); err != nil {
		return err
	}
	for i, f := range files {
		r, err := f.records()
		if err != nil {
			return err
		}
		if ok, err := r.next(); err != nil {
			return err
		} else if ok {
			m.heads = append(m.heads, head{r, i})
		}
	}
	heap.Init(m)
	return nil
}

func (m *merge) next() (item, bool, error) {
	if m.moved {
		ok, err := m.heads[0].next()
		if err != nil {
			return item{}, false, err
		}
		if ok {
			heap.Fix(m, 0)
		} else {
			heap.Pop(m)
		}
		m.moved = false
	}
	if len(m.heads) == 0 {
		return item{}, false, nil
	}
	m.moved = true
	return item{m.heads[0].key, m.heads[0].doc}, true, nil
}

// heap.Interface.

func (m *merge) Len() int      { return len(m.heads) }
func (m *merge) Swap(i, j int) { m.heads[i], m.heads[j] = m.heads[j], m.heads[i] }
func (m *merge) Push(x any)    { m.heads = append(m.heads, x.(head)) }

func (m *merge) Less(i, j int) bool {
	if c := bytes.Compare(m.heads[i].key, m.heads[j].key); c != 0 {
		return c < 0
	}
	return m.heads[i].number < m.heads[j].number
}

func (m *merge) Pop() any {
	last := m.heads[len(m.heads)-1]
	m.heads = m.heads[:len(m.heads)-1]
	return last
}
