package collation

import (
	"bytes"
	"strconv"
	"unicode"

	"golang.org/x/text/unicode/norm"

	"github.com/impossibledb/idb/client/doc"
)

// The first version of the keys is what golang.org/x/text makes. The current one corrects it in
// three ways, and is the same for every other string, so that nodes of both versions agree on
// those during an upgrade:
//
//   - With numericOrdering, a number zero sorts before other numbers also if text follows it.
//   - With numericOrdering and alternate "shifted", numbers sort by their values.
//   - Strength 5 tells all strings apart that are not canonically equivalent.

// Version1 is the order with the keys that indexes of version 1 store.
func (o *Order) Version1() *Order {
	if o == nil || !o.numeric && !o.identical {
		return o
	}
	return newOrder(o.tag, options{o.numeric, o.shifted, o.identical, true}, o.tailoring)
}

// Outdated reports whether the order's keys differ from the current ones.
func (o *Order) Outdated() bool { return o != nil && o.version1 }

// Serves reports whether an index in this order can find the strings that are equal in a query's
// order. If the order is Outdated, Downgrade gives the keys to look for.
func (o *Order) Serves(query *Order) bool {
	if o == nil || query == nil {
		return o == query
	}
	return o.tag.String() == query.tag.String() && o.sameTailoring(query) && o.identical == query.identical && !(o.version1 && o.numeric && o.shifted)
}

// Downgrade converts the current key of a string to that of an Outdated order.
func (o *Order) Downgrade(v doc.Raw) doc.Raw {
	key, _ := v.Text()
	if o.identical {
		key = key[:bytes.LastIndexByte(key, 0)]
	}
	if o.numeric {
		key = bytes.ReplaceAll(key, zeroNumber, zeroNumber[:2])
	}
	return doc.AppendText(nil, key)
}

// Primary weights. A number is weightNumber, the count of its digits, and the digits.
const (
	weightZero   = 0x14e6
	weightNumber = weightZero + 10
)

var zeroNumber = []byte{weightNumber >> 8, weightNumber & 0xff, 0, 1, weightZero >> 8, weightZero & 0xff}

// primary is the primary weight that a key begins with, and its length; 0 at the end of that level.
func primary(key []byte) (weight, size int) {
	switch {
	case len(key) < 2:
		return 0, 0
	case key[0] >= 0x80 && len(key) > 2:
		return int(key[0]&0x7f)<<16 | int(key[1])<<8 | int(key[2]), 3
	}
	return int(key[0])<<8 | int(key[1]), 2
}

// appendWithZeros appends a key in which each zero has its count and its digit. x/text leaves both
// out, so the weight of the next character takes the place of the count.
func appendWithZeros(dst, key []byte) []byte {
	for {
		weight, size := primary(key)
		if weight == 0 {
			return append(dst, key...)
		}
		dst, key = append(dst, key[:size]...), key[size:]
		if weight != weightNumber {
			continue
		}
		count, end := primary(key)
		for ; count > 0; count-- {
			digit, size := primary(key[end:])
			if digit < weightZero || digit >= weightNumber {
				break
			}
			end += size
		}
		if count > 0 {
			dst = append(dst, zeroNumber[2:]...)
		} else {
			dst, key = append(dst, key[:end]...), key[end:]
		}
	}
}

// withCounts rewrites each number of ASCII digits so that it sorts by its value as plain text: 012
// becomes 1212, the length of the count, the count and the digits. With "shifted", x/text would
// drop its own counts as if they were punctuation.
func withCounts(text []byte) (out []byte) {
	isDigit := func(r rune) bool { return r <= unicode.MaxASCII && unicode.IsDigit(r) }
	for {
		start := bytes.IndexFunc(text, isDigit)
		if start < 0 {
			return append(out, text...)
		}
		rest := bytes.TrimLeftFunc(text[start:], isDigit)
		digits := bytes.TrimLeft(text[start:len(text)-len(rest)], "0")
		count := strconv.Itoa(len(digits))
		out = append(append(append(append(out, text[:start]...), byte('0'+len(count))), count...), digits...)
		text = rest
	}
}

// appendIdentical appends the last level of strength 5: a zero, and the decomposed text without zeros.
func appendIdentical(key, text []byte) []byte {
	start := len(key) + 1
	key = norm.NFD.Append(append(key, 0), text...)
	for i := start; i < len(key); i++ {
		key[i] = min(key[i], 0xfe) + 1
	}
	return key
}
