package query

// The Reads methods return the fields that a part of a query reads, including _id. A document with only these fields
// gives the same result as the whole one. ok is false if the part reads the whole document, or its metadata.

// Reads are the fields that the filter reads.
func (f *Filter) Reads() (paths []string, ok bool) { return f.root.reads(nil) }

func (n *node) reads(all []string) ([]string, bool) {
	switch {
	case len(n.path.names) > 0:
		return n.path.reads(all)
	case n.op == opExpr:
		return n.expr.root.reads(all)
	case n.op == opNever:
		return all, true
	case n.op != opAnd && n.op != opOr && n.op != opNot && n.op != opNor:
		return nil, false
	}
	ok := true
	for _, kid := range n.kids {
		if all, ok = kid.reads(all); !ok {
			return nil, false
		}
	}
	return all, true
}

func (p *path) reads(all []string) ([]string, bool) {
	if p.kept != keptNothing && p.kept != keptID {
		return nil, false
	}
	return append(all, p.text), true
}

// Reads are the fields that the expression reads.
func (x *Expression) Reads() (paths []string, ok bool) { return x.root.reads(nil) }

func (x *expr) reads(all []string) ([]string, bool) {
	switch {
	case x == nil || x.shape == shapeValue:
		return all, true
	case x.shape == shapeField:
		return x.path.reads(all)
	case x.shape == shapeVariable:
		return all, x.slot != slotRoot
	}
	ok := true
	for _, arg := range x.args {
		if all, ok = arg.reads(all); !ok {
			return nil, false
		}
	}
	return all, true
}

// Reads are the fields that the sort reads.
func (s *Sort) Reads() (paths []string, ok bool) {
	ok = true
	for i := range s.keys {
		if paths, ok = s.keys[i].path.reads(paths); !ok || s.keys[i].meta != "" {
			return nil, false
		}
	}
	return paths, true
}

// Reads are the fields whose values are wanted.
func (v *Values) Reads() (paths []string, ok bool) { return v.path.reads(nil) }

// Reads are the fields that the groups are made of.
func (g *Grouping) Reads() (paths []string, ok bool) {
	for i := range g.before {
		paths = append(paths, g.before[i].reads...)
	}
	if paths, ok = g.id.reads(paths); !ok {
		return nil, false
	}
	for _, a := range g.fields {
		if paths, ok = a.of.reads(paths); !ok {
			return nil, false
		}
		if a.sort != nil {
			more, ok := a.sort.Reads()
			if !ok {
				return nil, false
			}
			paths = append(paths, more...)
		}
	}
	return paths, true
}

// AnyOrder reports whether the groups are independent of the order of the documents.
func (g *Grouping) AnyOrder() bool {
	for _, a := range g.fields {
		switch a.op.name {
		case "$sum", "$avg", "$count", "$min", "$max", "$median", "$percentile":
		default:
			return false
		}
	}
	return true
}
