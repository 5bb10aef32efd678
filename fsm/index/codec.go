package index

import (
	"bytes"
	"encoding/binary"
	"errors"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm/field"
)

// The encoding of a definition in logs and on disk:
//
//	version u8, that of the index | flags u8 | name | number of fields, (flags u8, path) … | partial filter |
//	collation, if it has one | TTL in seconds, if it has one | projection, if it has one |
//	number of included fields, paths, if there are any | kind and options, if the fields have the flag fieldDerived
//
// Strings have a length prefix.
const (
	specSparse    = 1 << 0
	specHidden    = 1 << 1
	specUnique    = 1 << 2
	specCollated  = 1 << 3
	specExpires   = 1 << 4
	specProjected = 1 << 5
	specGlobal    = 1 << 6
	specIncludes  = 1 << 7
	specFlags     = 1<<8 - 1
	fieldDown     = 1 << 0
	fieldHashed   = 1 << 1
	fieldDerived  = 1 << 2
)

// AppendSpec appends a definition.
func AppendSpec(dst []byte, s *api.IndexSpec) []byte {
	dst = append(dst, byte(max(s.Version, Version1)), flag(s.Sparse, specSparse)|flag(s.Hidden, specHidden)|flag(s.Unique, specUnique)|
		flag(len(s.Collation) > 0, specCollated)|flag(s.Expires, specExpires)|flag(len(s.Projection) > 0, specProjected)|flag(s.Global, specGlobal)|flag(len(s.Include) > 0, specIncludes))
	dst = append(field.AppendBytes(dst, s.Name), byte(len(s.Fields)))
	for _, f := range s.Fields {
		dst = field.AppendBytes(append(dst, flag(f.Descending, fieldDown)|flag(f.Hashed, fieldHashed)|flag(s.Kind != "", fieldDerived)), f.Path)
	}
	dst = field.AppendBytes(dst, s.Partial)
	if len(s.Collation) > 0 {
		dst = field.AppendBytes(dst, s.Collation)
	}
	if s.Expires {
		dst = binary.AppendUvarint(dst, s.ExpireAfter)
	}
	if len(s.Projection) > 0 {
		dst = field.AppendBytes(dst, s.Projection)
	}
	if len(s.Include) > 0 {
		dst = append(dst, byte(len(s.Include)))
		for _, path := range s.Include {
			dst = field.AppendBytes(dst, path)
		}
	}
	if s.Kind != "" && len(s.Fields) > 0 {
		dst = field.AppendBytes(field.AppendBytes(dst, s.Kind), s.Options)
	}
	return dst
}

func flag(on bool, bit byte) byte {
	if on {
		return bit
	}
	return 0
}

// ReadSpec reads a definition that AppendSpec wrote.
func ReadSpec(r *field.Reader) api.IndexSpec {
	if len(r.B) > 0 && r.B[0] == Version3 {
		ahead := *r
		if s := readSpec(&ahead, Version3); ahead.Err() == nil && Latest(&s) == Version3 {
			*r = ahead
			return s
		}
	}
	return readSpec(r, Version)
}

func readSpec(r *field.Reader, latest byte) (s api.IndexSpec) {
	version, flags := r.U8(), r.U8()
	if version > latest || flags&^specFlags != 0 {
		r.Stop(field.ErrNewer)
		return s
	}
	if version == 0 {
		r.Fail(errors.New("an index without a version"))
		return s
	}
	if version > Version1 {
		s.Version = uint32(version)
	}
	_, maxPart := limits(s.Version)
	s.Sparse, s.Hidden, s.Unique, s.Expires = flags&specSparse != 0, flags&specHidden != 0, flags&specUnique != 0, flags&specExpires != 0
	s.Global = flags&specGlobal != 0
	options := flags
	s.Name = string(r.Bytes(api.MaxIndexNameBytes))
	for range r.U8() {
		if flags = r.U8(); flags&^(fieldDown|fieldHashed|fieldDerived) != 0 {
			r.Stop(field.ErrNewer)
			return s
		}
		s.Fields = append(s.Fields, api.IndexField{Path: string(r.Bytes(api.MaxIndexPathsBytes)), Descending: flags&fieldDown != 0, Hashed: flags&fieldHashed != 0})
		if r.Err() != nil {
			return api.IndexSpec{}
		}
	}
	part := func() []byte {
		if b := r.Bytes(maxPart); len(b) > 0 {
			return bytes.Clone(b) // the record may change
		}
		return nil
	}
	s.Partial = part()
	if options&specCollated != 0 {
		s.Collation = part()
	}
	if s.Expires {
		s.ExpireAfter = r.Uvarint()
	}
	if options&specProjected != 0 {
		s.Projection = part()
	}
	if options&specIncludes != 0 {
		for range r.U8() {
			if s.Include = append(s.Include, string(r.Bytes(api.MaxIndexPathsBytes))); r.Err() != nil {
				return api.IndexSpec{}
			}
		}
	}
	if len(s.Fields) > 0 && flags&fieldDerived != 0 {
		s.Kind = string(r.Bytes(api.MaxIndexNameBytes))
		s.Options = part()
	}
	return s
}
