// Package registry reads and writes plugin registries. A registry is static files in a folder, in a
// bucket or on a web server:
//
//	index.signed                     the Index as JSON, signed by the registry's key
//	packages/NAME/VERSION.idbpkg     a Package as a zip file, signed by a publisher's key
//	index.html, plugins/NAME.html    a site for people; no client reads it
//
// A signed file is the four lines of a minisign signature, followed by the content. So one write replaces
// both, and nothing is parsed before its signature has been verified.
//
// A client trusts the registry's key, and not its storage. The index has the hash of every package and
// the keys of the publishers. Its serial number shows a rollback to a client that remembers the highest
// one (Catalog), and its expiry shows a server that withholds updates.
//
// The package does not run modules. Errors have an api.Code.
package registry
