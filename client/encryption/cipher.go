package encryption

import (
	"bytes"
	"crypto/aes"
	"crypto/cipher"
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"slices"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
)

// Subtype is the subtype of the binary values that are ciphertexts.
const Subtype = 0xec

// The layout of a ciphertext. The header is the associated data of AES-256-GCM.
//
//	| version 1 | key ID 16 | nonce 12 | padded plaintext, encrypted | tag 16 |
//	|------- header --------|
const (
	version    = 1
	keySize    = 32
	keyIDSize  = 16
	headerSize = 1 + keyIDSize
	nonceSize  = 12
	blockSize  = 16 // of the padding, which hides the exact length
	minSize    = headerSize + nonceSize + blockSize + 16
)

// Sentinels for errors.Is. errors.As gives a *client.Error with the code.
var (
	// ErrKeyNotFound: the data key was deleted, or the key vault was not imported after a restore.
	ErrKeyNotFound error = &client.Error{Code: api.CodeDataKeyNotFound, Message: "data key not found"}
	// ErrMasterKey: the master key is missing or wrong, or its KMS failed.
	ErrMasterKey error = &client.Error{Code: api.CodeBadMasterKey, Message: "bad master key"}
	// ErrCiphertext: the value is not a ciphertext, or it is damaged.
	ErrCiphertext error = &client.Error{Code: api.CodeBadCiphertext, Message: "bad ciphertext"}
)

func reject(code client.Code, format string, args ...any) error {
	return &client.Error{Code: code, Message: fmt.Sprintf(format, args...)}
}

// dataKey has the keys that are derived from one key's material and name. The ID depends on both, so it
// detects a wrong unwrapping, and material that was copied to another name.
type dataKey struct {
	id       []byte
	aead     cipher.AEAD
	nonceKey []byte
}

func deriveKey(name string, material []byte) *dataKey {
	derive := func(purpose string) []byte { return mac(material, []byte(purpose+":"+name)) }
	block, _ := aes.NewCipher(derive("cipher")) // fails only for another key size
	aead, _ := cipher.NewGCM(block)
	return &dataKey{id: derive("id")[:keyIDSize], aead: aead, nonceKey: derive("nonce")}
}

func (k *dataKey) hexID() string { return hex.EncodeToString(k.id) }

func (k *dataKey) sealRandomized(plaintext []byte) []byte {
	return k.seal(randomBytes(nonceSize), plaintext)
}

// sealDeterministic repeats a nonce only for the same field and plaintext.
func (k *dataKey) sealDeterministic(field string, plaintext []byte) []byte {
	return k.seal(mac(mac(k.nonceKey, []byte(field)), plaintext)[:nonceSize], plaintext)
}

func (k *dataKey) seal(nonce, plaintext []byte) []byte {
	header := append([]byte{version}, k.id...)
	padded := slices.Concat(plaintext, []byte{0x80}, make([]byte, blockSize-1-len(plaintext)%blockSize))
	return k.aead.Seal(slices.Concat(header, nonce), nonce, padded, header)
}

func (k *dataKey) open(ciphertext []byte) ([]byte, error) {
	if _, err := keyIDOf(ciphertext); err != nil {
		return nil, err
	}
	header, rest := ciphertext[:headerSize], ciphertext[headerSize:]
	padded, err := k.aead.Open(nil, rest[:nonceSize], rest[nonceSize:], header)
	plaintext, ok := bytes.CutSuffix(bytes.TrimRight(padded, "\x00"), []byte{0x80})
	if err != nil || !ok {
		return nil, fmt.Errorf("%w: it is damaged", ErrCiphertext)
	}
	return plaintext, nil
}

// keyIDOf checks the header of a ciphertext, and returns its key ID in hexadecimal.
func keyIDOf(ciphertext []byte) (string, error) {
	if len(ciphertext) > 0 && ciphertext[0] > version {
		return "", reject(api.CodeUnsupported, "the ciphertext has the newer format %d (upgrade the client)", ciphertext[0])
	}
	if len(ciphertext) < minSize || ciphertext[0] != version {
		return "", fmt.Errorf("%w: it is damaged", ErrCiphertext)
	}
	return hex.EncodeToString(ciphertext[1:headerSize]), nil
}

func mac(key, message []byte) []byte {
	h := hmac.New(sha256.New, key)
	h.Write(message)
	return h.Sum(nil)
}

func randomBytes(n int) []byte {
	b := make([]byte, n)
	_, _ = rand.Read(b) // never fails
	return b
}
