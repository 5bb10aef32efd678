package query

import (
	"crypto/md5"
	"encoding/binary"
	"math"

	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/client/doc/bson"
)

// $toHashedIndexKey returns the key that MongoDB's hashed indexes have for a value: the first 8 bytes of an MD5 sum.
// The keys of idb's hashed indexes differ.

func init() {
	register([]operator{{name: "$toHashedIndexKey", parse: parseHashed, run: opHashed}})
}

// hashedTypes are the numbers by which MongoDB orders types.
var hashedTypes = map[doc.Kind]int32{
	doc.KindMinKey: -1, doc.KindUndefined: 0, doc.KindNull: 5, doc.KindInt: 10, doc.KindFloat: 10, doc.KindDecimal: 10,
	doc.KindString: 15, doc.KindSymbol: 15, doc.KindMap: 20, doc.KindArray: 25, doc.KindBytes: 30, doc.KindBinary: 30,
	doc.KindObjectID: 35, doc.KindBool: 40, doc.KindTime: 45, doc.KindMongoTime: 47, doc.KindRegex: 50,
	doc.KindDBPointer: 55, doc.KindMaxKey: 127,
}

// parseHashed reads the argument. An array is one value here.
func parseHashed(p *parser, at *queryPath, v doc.Raw, depth int) (*expr, error) {
	arg, err := p.expression(at, v, depth+1)
	return &expr{shape: shapeCall, args: []*expr{arg}}, err
}

func opHashed(e *evaluator, x *expr, args []doc.Raw) (doc.Raw, error) {
	if !e.spend(stepWork + 8*len(args[0])) {
		return nil, e.err
	}
	sum := md5.New()
	_, _ = sum.Write(make([]byte, 4)) // the seed
	var piece []byte
	var add func(name []byte, v doc.Raw) error
	add = func(name []byte, v doc.Raw) error {
		kind, ok := hashedTypes[v.Kind()]
		if !ok {
			return x.at.failed(codeTypeMismatch, "$toHashedIndexKey cannot take %s", v.Kind().Phrase())
		}
		piece = append(binary.LittleEndian.AppendUint32(piece[:0], uint32(kind)), name...)
		if v.Kind() != doc.KindMap && v.Kind() != doc.KindArray {
			var err error
			if piece, err = appendHashed(piece, v); err != nil {
				return x.at.failed(codeBadValue, "%v", err)
			}
			_, _ = sum.Write(piece)
			return nil
		}
		_, _ = sum.Write(piece)
		for i, it := 0, v.Iter(); it.Next(); i++ {
			name := string(it.Key())
			if v.Kind() == doc.KindArray {
				name = itoa(i)
			}
			if err := add([]byte(name+"\x00"), it.Value()); err != nil {
				return err
			}
		}
		_, _ = sum.Write(make([]byte, 4)) // the end has type 0
		return nil
	}
	if err := add(nil, orNull(args[0])); err != nil {
		return nil, err
	}
	return e.long(int64(binary.LittleEndian.Uint64(sum.Sum(nil)))), nil
}

// appendHashed appends the BSON of a scalar. A number counts as the nearest 64-bit integer, a double without its
// fraction.
func appendHashed(dst []byte, v doc.Raw) ([]byte, error) {
	number, ok := numberOf(v)
	if !ok {
		const head = 4 + 1 + 1 // the size of a document, and the type and the empty name of its field
		whole, err := bson.Append(nil, append(doc.AppendString(doc.AppendMapHead(nil, 1), ""), v...), bson.Options{CutTimes: true})
		if err != nil {
			return nil, err
		}
		return append(dst, whole[head:len(whole)-1]...), nil
	}
	n, fits := truncated(v)
	if number.width == widthDecimal {
		n, fits = halfEven(v)
	}
	switch f := number.float(); {
	case fits:
	case math.IsNaN(f):
		n = 0
	case f < 0 || f == 1<<63 && number.width == widthFloat:
		n = math.MinInt64
	default:
		n = math.MaxInt64
	}
	return binary.LittleEndian.AppendUint64(dst, uint64(n)), nil
}
