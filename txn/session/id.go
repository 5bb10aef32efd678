package session

import (
	"crypto/rand"
	"encoding/base32"
	"encoding/binary"
	"time"

	"github.com/impossibledb/idb/client/api"
)

var idEncoding = base32.NewEncoding("0123456789abcdefghjkmnpqrstvwxyz").WithPadding(base32.NoPadding)

// NewDocumentID generates an ID of 24 characters: the time in milliseconds, then 72 random bits.
func NewDocumentID() string {
	r := api.RequestID{Time: uint64(time.Now().UnixMilli()) << 16}
	_, _ = rand.Read(r.Random[:]) // never fails
	return DocumentID(r)
}

// DocumentID derives a document's ID from a write's request ID, so that a retry writes the same document.
func DocumentID(r api.RequestID) string {
	var b [15]byte
	binary.BigEndian.PutUint64(b[:8], r.Time)
	copy(b[6:], r.Random[:])
	return idEncoding.EncodeToString(b[:])
}
