package doc

// Walker goes through a value and everything in it, in the order in which it is
// stored, in time that does not grow with depth. A map or an array comes twice:
// when it begins, and when it has ended.
//
//	for w := raw.Walk(); w.Next(); {
//		switch {
//		case w.Ended(): …
//		case w.Kind() == KindMap: …
//		default: use(w.Name(), w.Value())
//		}
//	}
type Walker struct {
	b     []byte
	at    int
	depth int // how many maps and arrays are open
	// They are in inline and then in deep. A slice of inline would move the walker to the heap.
	inline [8]walkFrame
	deep   []walkFrame

	kind  Kind
	name  []byte
	index int
	value Raw
	ended bool
	begun bool
}

type walkFrame struct {
	left, index int
	isMap       bool
}

// Walk begins a walk. It ends early where bytes are broken.
func (r Raw) Walk() *Walker { return &Walker{b: r} }

// Next moves on and says whether there is more.
func (w *Walker) Next() bool {
	w.ended, w.name, w.value = false, nil, nil
	if w.begun && w.depth == 0 {
		return false
	}
	if !w.begun {
		w.begun = true
	} else {
		f := w.innermost()
		if f.left == 0 {
			w.ended, w.kind = true, KindArray
			if f.isMap {
				w.kind = KindMap
			}
			w.depth--
			return true
		}
		f.left--
		w.index = f.index
		f.index++
		if f.isMap {
			kind, head, n := scan(w.b, w.at)
			if kind != KindString {
				w.depth = 0
				return false
			}
			w.at += head + n
			w.name = w.b[w.at-n : w.at : w.at]
		}
	}
	kind, head, n := scan(w.b, w.at)
	switch w.kind = kind; kind {
	case KindInvalid, kindExt:
		w.depth = 0
		return false
	case KindMap, KindArray:
		w.depth++
		if w.depth > len(w.inline)+len(w.deep) {
			w.deep = append(w.deep, walkFrame{})
		}
		*w.innermost() = walkFrame{left: n, isMap: kind == KindMap}
		w.at += head
	default:
		end := w.at + head + n
		w.value = w.b[w.at:end:end]
		w.at = end
	}
	return true
}

func (w *Walker) innermost() *walkFrame {
	if w.depth <= len(w.inline) {
		return &w.inline[w.depth-1]
	}
	return &w.deep[w.depth-1-len(w.inline)]
}

// Kind is the kind of the value.
func (w *Walker) Kind() Kind { return w.kind }

// Ended says that a map or an array has ended; it has no name then.
func (w *Walker) Ended() bool { return w.ended }

// Name is the name of the field, inside the value; nil in an array.
func (w *Walker) Name() []byte { return w.name }

// Index is the place of the field or element in its map or array.
func (w *Walker) Index() int { return w.index }

// Value is a value that is neither map nor array, inside the value.
func (w *Walker) Value() Raw { return w.value }

// Len is how many fields or elements a map or an array has that has just begun.
func (w *Walker) Len() int { return w.innermost().left }
