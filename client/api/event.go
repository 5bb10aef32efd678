package api

import (
	"bytes"
	"crypto/sha256"
	"fmt"
	"strconv"
	"strings"

	"github.com/impossibledb/idb/client/doc"
)

// An event is a document of a stream collection:
//
//	_id       "order-17#000000000003"
//	position  the commit timestamp (16 hex digits), a hash of the stream's name (16) and the version (12)
//	stream, version, type, data, metadata
//
// The writer does not know the commit timestamp. It writes a placeholder, which Apply replaces (StampEvent).
// So an ordinary index gives the commit order, and backups and exports keep it.

// EventPosition is the name of an event's first field.
const EventPosition = "position"

const (
	versionDigits   = 12
	timePlaceholder = "~commit~time~~~~" // after every timestamp
	positionBytes   = len(timePlaceholder) + 16 + versionDigits
)

// unstamped is how the body of a new event goes on after its first byte.
var unstamped = func() []byte {
	b := doc.AppendString(doc.AppendString(nil, EventPosition), timePlaceholder+strings.Repeat("0", 16+versionDigits))
	return b[:len(b)-16-versionDigits]
}()

// EventID returns the ID of an event's document. The IDs of a stream sort by version.
func EventID(stream string, version uint64) string {
	return fmt.Sprintf("%s%s%0*d", stream, StreamSeparator, versionDigits, version)
}

// ParseEventID is the reverse of EventID.
func ParseEventID(id string) (stream string, version uint64, ok bool) {
	stream, digits, _ := strings.Cut(id, StreamSeparator)
	version, err := strconv.ParseUint(digits, 10, 64)
	return stream, version, err == nil && version > 0 && len(digits) == versionDigits && stream != ""
}

// ParsePosition returns the commit timestamp and the version in an event's position.
func ParsePosition(position string) (time, version uint64, ok bool) {
	if len(position) != positionBytes {
		return 0, 0, false
	}
	time, timeErr := strconv.ParseUint(position[:len(timePlaceholder)], 16, 64)
	version, versionErr := strconv.ParseUint(position[positionBytes-versionDigits:], 10, 64)
	return time, version, timeErr == nil && versionErr == nil
}

// Body returns the document that stores the event as a version of a stream.
func (e *NewEvent) Body(stream string, version uint64) doc.Raw {
	fields, data := 5, e.Data
	if len(data) == 0 {
		data = doc.EmptyMap()
	}
	if len(e.Metadata) > 0 {
		fields++
	}
	hash := sha256.Sum256([]byte(stream))
	b := doc.AppendMapHead(make([]byte, 0, 128+len(stream)+len(e.Type)+len(data)+len(e.Metadata)), fields)
	b = fmt.Appendf(append(b, unstamped...), "%x%0*d", hash[:8], versionDigits, version)
	b = doc.AppendString(doc.AppendString(b, "stream"), stream)
	b = doc.AppendInt(doc.AppendString(b, "version"), int64(version))
	b = doc.AppendString(doc.AppendString(b, "type"), e.Type)
	b = append(doc.AppendString(b, "data"), data...)
	if len(e.Metadata) > 0 {
		b = append(doc.AppendString(b, "metadata"), e.Metadata...)
	}
	return b
}

// EventOf returns the event that a document stores. It shares the body's memory.
func EventOf(id string, body doc.Raw) (e Event) {
	e.Stream, e.Version, _ = ParseEventID(id)
	for it := body.Iter(); it.Next(); {
		switch v := it.Value(); string(it.Key()) {
		case EventPosition:
			e.Position, _ = v.Str()
			e.Time, _, _ = ParsePosition(e.Position)
		case "type":
			e.Type, _ = v.Str()
		case "data":
			e.Data = v
		case "metadata":
			e.Metadata = v
		}
	}
	return e
}

// IsUnstamped reports whether a body begins like that of an event that has not been committed.
func IsUnstamped(body []byte) bool { return len(body) > 0 && bytes.HasPrefix(body[1:], unstamped) }

// StampEvent returns a copy of a new event's body with the commit timestamp in its position. It returns any
// other body as it is. Apply calls it, so its result must never change.
func StampEvent(body []byte, time uint64) []byte {
	if !IsUnstamped(body) {
		return body
	}
	stamped := bytes.Clone(body)
	copy(stamped[1+len(unstamped)-len(timePlaceholder):], fmt.Sprintf("%016x", time))
	return stamped
}
