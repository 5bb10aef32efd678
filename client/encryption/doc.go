// Package encryption encrypts fields of documents in the client, so that servers store only ciphertexts.
//
// Each value is encrypted with a data key that has a name, such as a tenant's or a person's ID. A data key
// is a document of a key vault collection, wrapped by a master key that only the application has. Deleting
// the data key makes its values unreadable everywhere.
//
// docs/field-encryption.md specifies the format, which all SDKs share.
package encryption
