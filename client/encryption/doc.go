// Package encryption encrypts fields of documents in the client, so that servers store only ciphertexts.
//
// Each value is encrypted with a data key that has a name, such as a tenant's or a person's ID. A data key
// is a document of a key vault collection, wrapped by a master key that only the application has. Deleting
// the data key makes its values unreadable everywhere.
//
// # Format
//
// All SDKs share this format. testdata/encryption/vectors.json has test vectors, with all bytes in
// hexadecimal. A ciphertext is a binary value of subtype 0xEC:
//
//	version, 1 byte: 1 | key ID, 16 bytes | nonce, 12 bytes | encrypted data | tag, 16 bytes
//
// Its parts are computed as follows:
//
//   - The cipher is AES-256-GCM. The version and the key ID are its associated data.
//   - The data is the value's binary encoding (docs/documents.md#binary-encoding), the byte 0x80, and zeros
//     up to a multiple of 16 bytes.
//   - A data key is 32 random bytes. HMAC-SHA-256 under it derives the cipher key from "cipher:NAME", the
//     nonce key from "nonce:NAME", and the key ID (the first 16 bytes) from "id:NAME".
//   - A randomized nonce is random. A deterministic one is the first 12 bytes of HMAC(HMAC(nonce key,
//     path), encoding). That encoding has all fields sorted by their UTF-8 bytes, and every integer or
//     whole float from -2^63 to 2^63 - 1 as the shortest integer.
//   - A key's document is {_id: NAME, keyId, masterKey, wrappedKey}, with the key ID in hexadecimal. A
//     local master key acts as a data key with an empty name: its ID is "local:" and its key ID, and it
//     encrypts the 32 bytes with a random nonce.
package encryption
