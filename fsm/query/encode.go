package query

import (
	"encoding/binary"
	"errors"
	"fmt"
	"time"

	"github.com/impossibledb/idb/client/doc"
)

// Errors of decoding a query.
var (
	// ErrNewer: written by a later build. Upgrade this node.
	ErrNewer = errors.New("query: written by a newer version")
	// ErrDamaged: not what Append wrote.
	ErrDamaged = errors.New("query: damaged")
)

// The encoding of a query between nodes:
//
//	version u8 | kind u8 | flags u8 | now, Unix milliseconds i64 | query | variables | collation | token | array filters
//
// The last five are canonical values. Four of them are optional, each with a flag.
const (
	encodingVersion = 1
	encodingHead    = 11

	flagForeign = 1 << 0
	flagNow     = 1 << 1
	flagLet     = 1 << 2
	flagStage   = 1 << 3 // a pipeline's $project
	flagSet     = 1 << 4 // a pipeline's $set
	flagCollate = 1 << 5
	flagArrays  = 1 << 6 // an update's array filters
	flagToken   = 1 << 7 // see Functions

	flagsOfOptions = flagForeign | flagNow | flagLet | flagCollate | flagToken

	kindFilter     = 'f'
	kindSort       = 's'
	kindProjection = 'p'
	kindValues     = 'v'
	kindUpdate     = 'u'
	kindGrouping   = 'g'
)

// optionFlags returns the flags of the options that are sent with a query.
func optionFlags(opts *Options, token doc.Raw) byte {
	flags := byte(0)
	if opts.Foreign {
		flags |= flagForeign
	}
	if !opts.Now.IsZero() {
		flags |= flagNow
	}
	if opts.Let != nil {
		flags |= flagLet
	}
	if opts.Collation != nil {
		flags |= flagCollate
	}
	if token != nil {
		flags |= flagToken
	}
	return flags
}

func appendQuery(dst []byte, kind, flags byte, raw doc.Raw, opts *Options) []byte {
	token := opts.token(raw)
	flags |= optionFlags(opts, token)
	now := int64(0)
	if flags&flagNow != 0 {
		now = opts.Now.UnixMilli()
	}
	dst = binary.BigEndian.AppendUint64(append(dst, encodingVersion, kind, flags), uint64(now))
	return append(append(append(append(dst, raw...), opts.Let...), opts.Collation...), token...)
}

// readAs parses a query of a kind that has no flags of its own.
func readAs[T any](b []byte, kind byte, parse func(doc.Raw, Options) (*T, error)) (*T, error) {
	raw, _, _, opts, err := readQuery(b, kind)
	if err != nil {
		return nil, err
	}
	return parse(raw, opts)
}

// readQuery decodes a query, whose documents refer to b. arrays are an update's array filters.
func readQuery(b []byte, kind byte) (raw, arrays doc.Raw, flags byte, opts Options, err error) {
	damaged := func(why string) (raw, arrays doc.Raw, flags byte, opts Options, err error) {
		return nil, nil, 0, Options{}, fmt.Errorf("%w: %s", ErrDamaged, why)
	}
	switch {
	case len(b) == 0 || b[0] == 0:
		return damaged("it has no version")
	case b[0] > encodingVersion:
		return nil, nil, 0, Options{}, fmt.Errorf("%w: %d, this build knows %d", ErrNewer, b[0], encodingVersion)
	case len(b) < encodingHead+1:
		return damaged("it is too short")
	case b[1] != kind:
		return damaged(fmt.Sprintf("it is of kind %q, not %q", b[1], kind))
	}
	flags = b[2]
	known := byte(flagsOfOptions)
	if kind == kindProjection {
		known |= flagStage | flagSet
	}
	if kind == kindUpdate {
		known |= flagArrays
	}
	if flags&^known != 0 || flags&flagStage != 0 && flags&flagSet != 0 {
		return damaged("it has flags that mean nothing")
	}
	opts.Foreign = flags&flagForeign != 0
	if now := int64(binary.BigEndian.Uint64(b[3:])); flags&flagNow != 0 {
		opts.Now = time.UnixMilli(now).UTC()
	} else if now != 0 {
		return damaged("it has a time that no flag speaks of")
	}
	b = b[encodingHead:]
	take := func(there bool) (v doc.Raw) {
		if there {
			v = b[:doc.Size(b):doc.Size(b)]
			b = b[len(v):]
		}
		return v
	}
	raw, opts.Let, opts.Collation = take(true), take(flags&flagLet != 0), take(flags&flagCollate != 0)
	token := take(flags&flagToken != 0)
	if token != nil {
		opts.Functions = sentFunctions(token)
	}
	arrays = take(flags&flagArrays != 0)
	if len(b) > 0 {
		return damaged("something follows it")
	}
	if flags&flagsOfOptions != optionFlags(&opts, opts.token(raw)) {
		return damaged("it has an option that it cannot use")
	}
	for _, v := range []doc.Raw{raw, opts.Let, opts.Collation, token, arrays} {
		if v == nil {
			continue
		}
		if err := doc.Check(v, doc.Limits{Form: doc.Form2, MaxBytes: doc.Form2.MaxBytes(), MaxDepth: doc.Form2.MaxDepth()}); err != nil {
			return damaged(err.Error())
		}
	}
	return raw, arrays, flags, opts, nil
}

// Append appends the filter for another node, which reads it with ReadFilter.
func (f *Filter) Append(dst []byte) []byte { return appendQuery(dst, kindFilter, 0, f.raw, &f.opts) }

// ReadFilter reads what Append wrote. The filter refers to b.
func ReadFilter(b []byte) (*Filter, error) {
	return readAs(b, kindFilter, func(raw doc.Raw, opts Options) (*Filter, error) {
		return ParseFilter(raw, opts.WithText()) // the sender has checked that
	})
}

// Append appends the sort for another node, which reads it with ReadSort.
func (s *Sort) Append(dst []byte) []byte { return appendQuery(dst, kindSort, 0, s.raw, &s.opts) }

// ReadSort reads what Append wrote. The sort refers to b.
func ReadSort(b []byte) (*Sort, error) {
	return readAs(b, kindSort, func(raw doc.Raw, opts Options) (*Sort, error) { return parseSort(raw, opts, true) })
}

// Append appends the projection for another node, which reads it with
// ReadProjection.
func (p *Projection) Append(dst []byte) []byte {
	flags := byte(0)
	if p.stage {
		flags = flagStage
	}
	if p.sets {
		flags = flagSet
	}
	return appendQuery(dst, kindProjection, flags, p.raw, &p.opts)
}

// Append appends the path for another node, which reads it with ReadValues.
func (v *Values) Append(dst []byte) []byte { return appendQuery(dst, kindValues, 0, v.raw, &v.opts) }

// ReadValues reads what Append wrote. The values refer to b.
func ReadValues(b []byte) (*Values, error) { return readAs(b, kindValues, ParseValues) }

// Append appends the grouping for another node, which reads it with ReadGrouping.
func (g *Grouping) Append(dst []byte) []byte {
	return appendQuery(dst, kindGrouping, 0, g.raw, &g.opts)
}

// ReadGrouping reads what Append wrote. The grouping refers to b.
func ReadGrouping(b []byte) (*Grouping, error) { return readAs(b, kindGrouping, ParsePushedGrouping) }

// ReadProjection reads what Append wrote. The projection refers to b.
func ReadProjection(b []byte) (*Projection, error) {
	raw, _, flags, opts, err := readQuery(b, kindProjection)
	if err != nil {
		return nil, err
	}
	if flags&flagSet != 0 {
		return ParseSet(raw, opts)
	}
	return parseProjection(nil, raw, opts, flags&flagStage != 0)
}

// Append appends the update for another node, which reads it with ReadUpdate. The
// filter is not part of it.
func (u *Update) Append(dst []byte) []byte {
	flags := byte(0)
	if u.spec.ArrayFilters != nil {
		flags = flagArrays
	}
	return append(appendQuery(dst, kindUpdate, flags, u.spec.Update, &u.opts), u.spec.ArrayFilters...)
}

// ReadUpdate reads what Append wrote. The update refers to b. filter is what chose
// the documents, as for ParseUpdate.
func ReadUpdate(b []byte, filter *Filter) (*Update, error) {
	raw, arrays, _, opts, err := readQuery(b, kindUpdate)
	if err != nil {
		return nil, err
	}
	return ParseUpdate(UpdateSpec{Update: raw, ArrayFilters: arrays}, filter, opts)
}
