package merge

import (
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"math/big"
	"slices"

	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/field"
)

// The encoding of a state. Numbers are uvarints, and bytes follow their length.
//
//	state    format u8 | count | version bytes...
//	version  body bytes | cluster bytes, time | count | (cluster bytes, time)... | node, unless deleted
//	node     flags u8 | created dots? | changed dots? | counter? | a node for each member
//	dots     count | (index in the version's clock, time)...
//	counter  base number | dots | a number for each dot
//
// Names and values are those of the body. A field that has not changed since its
// parent was created takes one byte.
const (
	format = 1

	flagKind      = 0x07
	flagPreferred = 0x08
	flagCreated   = 0x10 // it differs from the parent's
	flagChanged   = 0x20 // it differs from created

	maxClusters    = 1024
	maxClusterID   = 256
	maxNumberBytes = 8 << 10 // the exact sum of the greatest and the least decimal fits
)

var errMalformed = errors.New("malformed merge state")

// Append appends the encoding. Equal states have equal encodings.
func (s State) Append(dst []byte) []byte {
	dst = binary.AppendUvarint(append(dst, format), uint64(len(s.versions)))
	for _, v := range s.versions {
		dst = field.AppendBytes(dst, v.encoded)
	}
	return dst
}

type encoder struct {
	dst      []byte
	clusters []string
}

func (v *version) encode() []byte {
	e := encoder{clusters: slices.Sorted(maps.Keys(v.clock))}
	var body doc.Raw
	if v.root != nil {
		body = v.root.value
	}
	e.dst = field.AppendBytes(nil, body)
	e.dot(v.dot)
	e.uvarint(uint64(len(e.clusters)))
	for _, cluster := range e.clusters {
		e.dot(Dot{cluster, v.clock[cluster]})
	}
	if v.root != nil {
		e.node(v.root, nil)
	}
	return e.dst
}

func (e *encoder) uvarint(n uint64) { e.dst = binary.AppendUvarint(e.dst, n) }

func (e *encoder) dot(d Dot) {
	e.dst = field.AppendBytes(e.dst, d.Cluster)
	e.uvarint(d.Time)
}

func (e *encoder) dots(dots Clock) {
	e.uvarint(uint64(len(dots)))
	for i, cluster := range e.clusters {
		if time, ok := dots[cluster]; ok {
			e.uvarint(uint64(i))
			e.uvarint(time)
		}
	}
}

func (e *encoder) node(n *node, parentCreated Clock) {
	flags := len(e.dst)
	e.dst = append(e.dst, byte(n.kind))
	if n.preferred {
		e.dst[flags] |= flagPreferred
	}
	if !maps.Equal(n.created, parentCreated) {
		e.dst[flags] |= flagCreated
		e.dots(n.created)
	}
	if !maps.Equal(n.changed, n.created) {
		e.dst[flags] |= flagChanged
		e.dots(n.changed)
	}
	if n.kind == kindCounter {
		e.number(n.counter.base)
		times := Clock{}
		for cluster, t := range n.counter.totals {
			times[cluster] = t.time
		}
		e.dots(times)
		for _, cluster := range slices.Sorted(maps.Keys(times)) {
			e.number(n.counter.totals[cluster].sum)
		}
	}
	for _, child := range n.children {
		e.node(child, n.created)
	}
}

// number appends a sign byte (0 for nil, 1 or 2 for negative), a numerator and a denominator.
func (e *encoder) number(r *big.Rat) {
	switch {
	case r == nil:
		e.dst = append(e.dst, 0)
		return
	case r.Sign() < 0:
		e.dst = append(e.dst, 2)
	default:
		e.dst = append(e.dst, 1)
	}
	e.dst = field.AppendBytes(field.AppendBytes(e.dst, r.Num().Bytes()), r.Denom().Bytes())
}

// Decode reads what Append wrote. No bytes are the zero State. The error is
// field.ErrDamaged or field.ErrNewer.
func Decode(b []byte) (State, error) {
	if len(b) == 0 {
		return State{}, nil
	}
	r := field.Reader{B: b}
	if f := r.U8(); f > format {
		return State{}, fmt.Errorf("merge state of format %d: %w", f, field.ErrNewer)
	} else if f == 0 {
		r.Fail(errMalformed)
	}
	versions := make([]*version, r.Count(1, maxClusters))
	for i := range versions {
		d := decoder{Reader: field.Reader{B: r.Bytes(len(b))}}
		versions[i] = d.version()
		r.Stop(d.End())
	}
	if err := r.End(); err != nil {
		return State{}, err
	}
	return newState(versions...), nil
}

type decoder struct {
	field.Reader
	clock []Dot
}

func (d *decoder) require(ok bool) {
	if !ok {
		d.Fail(errMalformed)
	}
}

func (d *decoder) dot() Dot { return Dot{string(d.Bytes(maxClusterID)), d.Uvarint()} }

func (d *decoder) version() *version {
	v := &version{encoded: d.B, clock: Clock{}}
	body := doc.Raw(d.Bytes(len(d.B)))
	v.dot = d.dot()
	for i := range d.Count(2, maxClusters) {
		dot := d.dot()
		d.require(dot.Time > 0 && (i == 0 || d.clock[i-1].Cluster < dot.Cluster))
		d.clock, v.clock[dot.Cluster] = append(d.clock, dot), dot.Time
	}
	if body != nil {
		d.require(doc.Check(body, doc.Limits{Form: doc.Form2, MaxBytes: len(body)}) == nil && body.Kind() == doc.KindMap)
		v.root = d.node("", body, nil)
	}
	return v
}

func (d *decoder) dots() Clock {
	dots := Clock{}
	for range d.Count(2, len(d.clock)) {
		i, time := d.Uvarint(), d.Uvarint()
		d.require(i < uint64(len(d.clock)) && time > 0 && time <= d.clock[i].Time)
		if d.Err() == nil {
			dots[d.clock[i].Cluster] = time
		}
	}
	return dots
}

func (d *decoder) node(name string, value doc.Raw, parentCreated Clock) *node {
	flags := d.U8()
	n := &node{name: name, value: value, kind: kind(flags & flagKind), preferred: flags&flagPreferred != 0, created: parentCreated}
	if flags&flagCreated != 0 {
		n.created = d.dots()
	}
	n.changed = n.created
	if flags&flagChanged != 0 {
		n.changed = d.dots()
	}
	d.require(flags < flagChanged<<1 && len(n.created) > 0 && len(n.changed) > 0 && n.kind.accepts(value))
	if n.kind == kindCounter {
		n.counter = &counter{base: d.number(), totals: map[string]total{}}
		times := d.dots()
		for _, cluster := range slices.Sorted(maps.Keys(times)) {
			sum := d.number()
			d.require(sum != nil)
			n.counter.totals[cluster] = total{times[cluster], sum}
		}
	}
	for name, member := range n.members() {
		if d.Err() != nil {
			break
		}
		n.children = append(n.children, d.node(name, member, n.created))
	}
	return n
}

func (d *decoder) number() *big.Rat {
	sign := d.U8()
	if sign == 0 {
		return nil
	}
	numerator := new(big.Int).SetBytes(d.Bytes(maxNumberBytes))
	denominator := new(big.Int).SetBytes(d.Bytes(maxNumberBytes))
	d.require(sign <= 2 && denominator.Sign() > 0)
	if d.Err() != nil {
		return nil
	}
	if sign == 2 {
		numerator.Neg(numerator)
	}
	return new(big.Rat).SetFrac(numerator, denominator)
}
