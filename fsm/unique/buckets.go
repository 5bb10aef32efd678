package unique

import (
	"strconv"
	"strings"

	"github.com/impossibledb/idb/fsm/mutant"
	"github.com/impossibledb/idb/placement"
)

// A value with very many entries has several buckets (placement/buckets.go). In all but the first, the IDs of the
// entries have '.' and the bucket's number before the separator. Set.Values returns the IDs of the first bucket.

const (
	bucketMark = "."
	// hashDigits are those of base64.RawURLEncoding.
	hashDigits = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_"
)

// ValueOf returns the prefix that the entries of a value have in all buckets.
func ValueOf(entry string) string {
	bucket, _, _ := strings.Cut(entry, Separator)
	value, _, _ := strings.Cut(bucket, bucketMark)
	return value
}

// BucketPrefix returns the prefix of the IDs of a value's entries in one bucket.
func BucketPrefix(value string, bucket uint8) string {
	if bucket == 0 {
		return value + Separator
	}
	return value + bucketMark + strconv.Itoa(int(bucket)) + Separator
}

// InBuckets returns the ID that an entry has if its value has the given number of buckets. The entry of a unique
// value has no bucket.
func InBuckets(entry string, buckets uint8) string {
	_, rest, _ := strings.Cut(entry, Separator)
	_, document, _ := strings.Cut(rest, ".")
	if document == "" {
		return entry
	}
	digit := uint8(strings.IndexByte(hashDigits, document[0]))
	return BucketPrefix(ValueOf(entry), digit%buckets) + rest
}

// InBucket returns the same entries in another bucket.
func (s Span) InBucket(bucket uint8) Span {
	prefix := BucketPrefix(ValueOf(s.Prefix), bucket)
	return Span{prefix, prefix + s.After[len(s.Prefix):], prefix + s.Until[len(s.Prefix):]}
}

func (s *Set) spreadOf(h *Claim) placement.SpreadValue {
	if x := s.index(h.Constraint); x != nil && len(x.Spread) > 0 {
		return x.SpreadOf(ValueOf(h.Entry))
	}
	return placement.SpreadValue{Buckets: 1, Phase: placement.SpreadDone}
}

// IsSpreading reports whether the entries of a value are changing their buckets.
func (s *Set) IsSpreading(h Claim) bool { return s.spreadOf(&h).Phase != placement.SpreadDone }

// Added returns the entry that a write adds for a value.
func (s *Set) Added(h Claim) Claim {
	v := s.spreadOf(&h)
	if v.Phase == placement.SpreadAnnounced {
		return h.inBuckets(v.Buckets / placement.SpreadFactor)
	}
	return h.inBuckets(v.Buckets)
}

// AppendDeleted appends the entries that a write deletes for a value. During a spread, either of two may exist.
func (s *Set) AppendDeleted(dst []Claim, h Claim) []Claim {
	v := s.spreadOf(&h)
	current := h.inBuckets(v.Buckets)
	if v.Phase == placement.SpreadDone || mutant.On(mutant.SpreadDeletesOnce) {
		return append(dst, current)
	}
	if previous := h.inBuckets(v.Buckets / placement.SpreadFactor); previous != current {
		dst = append(dst, previous)
	}
	return append(dst, current)
}

func (h Claim) inBuckets(buckets uint8) Claim {
	if buckets > 1 {
		h.Entry = InBuckets(h.Entry, buckets)
	}
	return h
}
