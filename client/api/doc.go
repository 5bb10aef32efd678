// Package api defines the native protocol: messages and their encoding, kinds, codes and limits.
// docs/protocol.md is its specification.
//
// It knows no connection, so packages with replicated state may use it. Package wire sends these
// messages.
//
// # The schema
//
// The declarations in this package are the protocol's schema. From them `make generate` writes the
// codecs, and schema.json for clients in other languages.
//
// Every exported struct is a message, unless its comment ends with the line //wire:skip. Every constant
// of type Kind is a request kind, and its line comment begins with "Request → Reply".
//
// A message is a msgpack array of its fields, in order. A decoder sets missing trailing fields to zero
// and skips extra ones. A field is a bool, an unsigned integer, an int64, a string, bytes, a message, a
// pointer to a message, or a list of these. The struct tag "wire" takes these options:
//
//	id        the string is a document ID, encoded as bytes if it is typed (doc.IDOf)
//	document  the bytes are one canonical value, spliced in as they are; nil if empty; always shared
//	shared    the decoded string or bytes point into the frame; without it they are copied
//	items     the list has at most MaxItems entries; without it, at most 65,536
//	txitems   the list has at most MaxTxItems entries
//	reuse     decoding into a used message reuses the list's memory
//	optional  the field is omitted while it and all later fields are zero
//	nullable  a decoder accepts nil in place of the message
//	inline    the struct is encoded as this one field, without an array around it
//
// Add a field to a released message at the end, as optional. The message then keeps its released bytes
// until the field is used.
package api

//go:generate go run ../../scripts/wiregen .
