// Package crypt encrypts the files of a node.
//
//	master key (a file, or a KMS behind a command) ─wraps─► data keys (KeyFile) ─HKDF with a salt─► one key per file
//
// Every encrypted file or value begins with a header that names its data key, so a rename or a link needs
// no bookkeeping, and plain files can lie beside encrypted ones. Files that are written once use AES-CTR
// (Keyring.FS). Records and values use AES-GCM (Cipher.Seal).
//
// A nil *Keyring stands for a node without encryption: it leaves all bytes as they are.
package crypt
