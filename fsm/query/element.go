package query

import "github.com/impossibledb/idb/client/doc"

// Arrays are stored without an index, so reaching a field or an element means skipping all that lies
// before it. A loop would do that for each of its elements. The evaluator therefore remembers, for one
// document, the fields that its loops read and the offsets in the arrays that they index.

const (
	offsetStride = 16 // the offset of one element in so many is remembered
	maxIndexed   = 16 // arrays whose offsets are remembered
)

// loopField is field inside a loop.
func (e *evaluator) loopField(x *expr) (doc.Raw, error) {
	if v, ok := e.fields[x]; ok {
		return v, nil
	}
	before := e.mark()
	v, err := e.readField(x)
	if err == nil && e.mark() == before { // it lies in the document
		if e.fields == nil {
			e.fields = map[*expr]doc.Raw{}
		}
		e.fields[x] = v
	}
	return v, err
}

// from is the bytes of an array from its element i on. i is at most the array's length.
func (e *evaluator) from(array doc.Raw, i int) doc.Raw {
	it := array.Iter()
	at := it.End()
	if e.loops > 0 && len(array) > smallValue {
		known := e.offsets[&array[0]]
		if len(known) <= i/offsetStride {
			if known == nil {
				if known = []int{at}; e.offsets == nil || len(e.offsets) >= maxIndexed {
					e.offsets = map[*byte][]int{}
				}
			}
			for len(known) <= i/offsetStride {
				known = append(known, skipValues(array, known[len(known)-1], offsetStride))
			}
			e.offsets[&array[0]] = known
		}
		at, i = known[i/offsetStride], i%offsetStride
	}
	return array[skipValues(array, at, i):]
}

// skipValues returns the offset after n values.
func skipValues(b []byte, at, n int) int {
	for range n {
		at += doc.Size(b[at:])
	}
	return at
}

// element is an array's element; nil: there is none.
func (e *evaluator) element(array doc.Raw, i int) doc.Raw {
	if i < 0 || i >= array.Len() {
		return nil
	}
	rest := e.from(array, i)
	n := doc.Size(rest)
	return rest[:n:n]
}

// part is an array's elements from one index up to another.
func (e *evaluator) part(array doc.Raw, from, to int64) doc.Raw {
	n := int(max(to-from, 0))
	rest := e.from(array, int(from))
	if int(to) < array.Len() {
		rest = rest[:skipValues(rest, 0, n)]
	}
	out := e.alloc(headBytes + len(rest))
	if out == nil {
		return null
	}
	return append(doc.AppendArrayHead(out, n), rest...)
}
