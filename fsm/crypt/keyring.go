package crypt

import (
	"bytes"
	"crypto/aes"
	"crypto/cipher"
	"crypto/hkdf"
	"crypto/rand"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"sync"
	"sync/atomic"
)

// A header:
//
//	| magic "IDBCRYPT" | version u32 | data key u32 | salt 24 | check 8 |
//
// HKDF-SHA256 expands the data key and the first 40 bytes to the file's AES-256 key, and to check.
const (
	magic         = "IDBCRYPT"
	formatVersion = 1
	keyBytes      = 32
	checkBytes    = 8
	saltAt        = 16
	checkAt       = 40

	// HeaderBytes is the size of a header.
	HeaderBytes = checkAt + checkBytes
	// Overhead is what Cipher.Seal adds: a nonce and a tag.
	Overhead = 12 + 16
)

var (
	// ErrDamaged: encrypted bytes are not as they were written, or their data key is not this node's.
	ErrDamaged = errors.New("damaged, or encrypted with another key")
	// ErrNewer: a newer version of idb has written them.
	ErrNewer = errors.New("encrypted by a newer version")
)

// KeyID numbers the data keys of a node from 1.
type KeyID uint32

// Plain is the KeyID of what is not encrypted.
const Plain KeyID = 0

// Keyring holds data keys in memory. New files use the newest, which is the active one.
type Keyring struct {
	// writing is held for reading from the choice of a key until its header is written. So after a
	// rotation, every use of an older key is visible in a file.
	writing sync.RWMutex
	set     atomic.Pointer[keySet]
}

// keySet is never changed.
type keySet struct {
	active  KeyID
	secrets map[KeyID][]byte
}

// NewKeyring returns a keyring with one random key, for data that does not outlive the process.
func NewKeyring() *Keyring {
	k := new(Keyring)
	k.Add(1, newSecret())
	return k
}

func newSecret() []byte {
	secret := make([]byte, keyBytes)
	_, _ = rand.Read(secret) // never fails
	return secret
}

// Add makes a key of 32 bytes the active one.
func (k *Keyring) Add(id KeyID, secret []byte) {
	k.writing.Lock()
	defer k.writing.Unlock()
	next := &keySet{active: id, secrets: map[KeyID][]byte{id: secret}}
	if set := k.set.Load(); set != nil {
		maps.Copy(next.secrets, set.secrets)
	}
	k.set.Store(next)
}

// Active is the key of new files.
func (k *Keyring) Active() KeyID {
	if k == nil {
		return Plain
	}
	return k.set.Load().active
}

// Cipher encrypts one file or value.
type Cipher struct {
	Key    KeyID
	Header []byte
	block  cipher.Block
	aead   cipher.AEAD
}

// NewCipher returns a cipher with a new salt under the active key; nil if k is nil.
func (k *Keyring) NewCipher() *Cipher {
	if k == nil {
		return nil
	}
	set := k.set.Load()
	header := binary.BigEndian.AppendUint32([]byte(magic), formatVersion)
	header = binary.BigEndian.AppendUint32(header, uint32(set.active))
	header = append(header, newSecret()[:checkAt-saltAt]...)
	return derive(set.active, set.secrets[set.active], header)
}

// OpenCipher returns the cipher whose header begins b; nil if b begins with none.
func (k *Keyring) OpenCipher(b []byte) (*Cipher, error) {
	id, err := KeyOf(b)
	if err != nil || id == Plain {
		return nil, err
	}
	if k == nil || k.set.Load().secrets[id] == nil {
		return nil, fmt.Errorf("%w: the node has no data key %d", ErrDamaged, id)
	}
	c := derive(id, k.set.Load().secrets[id], b[:checkAt])
	if !bytes.Equal(c.Header, b[:HeaderBytes]) {
		return nil, fmt.Errorf("%w: its header does not match data key %d", ErrDamaged, id)
	}
	return c, nil
}

// KeyOf is the data key that the header at the start of b names; Plain if there is no header.
func KeyOf(b []byte) (KeyID, error) {
	if !bytes.HasPrefix(b, []byte(magic)) {
		return Plain, nil
	}
	if len(b) < HeaderBytes {
		return Plain, fmt.Errorf("%w: its header is incomplete", ErrDamaged)
	}
	version, id := binary.BigEndian.Uint32(b[8:]), KeyID(binary.BigEndian.Uint32(b[12:]))
	switch {
	case version > formatVersion:
		return Plain, fmt.Errorf("%w (format %d)", ErrNewer, version)
	case version == 0 || id == Plain:
		return Plain, fmt.Errorf("%w: its header is invalid", ErrDamaged)
	}
	return id, nil
}

// derive completes a header that lacks its check.
func derive(id KeyID, secret, header []byte) *Cipher {
	// None of these calls fails with these lengths.
	derived, _ := hkdf.Expand(sha256.New, secret, string(header), keyBytes+checkBytes)
	block, _ := aes.NewCipher(derived[:keyBytes])
	aead, _ := cipher.NewGCMWithRandomNonce(block)
	return &Cipher{Key: id, Header: append(bytes.Clone(header), derived[keyBytes:]...), block: block, aead: aead}
}

// Seal appends plain to dst, encrypted under a random nonce. Open needs the same context.
func (c *Cipher) Seal(dst, plain, context []byte) []byte {
	return c.aead.Seal(dst, nil, plain, context)
}

// Open returns what Seal has encrypted, in new memory.
func (c *Cipher) Open(sealed, context []byte) ([]byte, error) {
	plain, err := c.aead.Open([]byte{}, nil, sealed, context)
	if err != nil {
		return nil, ErrDamaged
	}
	return plain, nil
}

// xor encrypts or decrypts the bytes at an offset of a file. No offset may be encrypted twice, and a cipher
// that is used for xor must not be used for Seal.
func (c *Cipher) xor(dst, src []byte, offset int64) {
	var counter, skipped [aes.BlockSize]byte
	binary.BigEndian.PutUint64(counter[8:], uint64(offset)/aes.BlockSize)
	stream := cipher.NewCTR(c.block, counter[:])
	skip := skipped[:offset%aes.BlockSize]
	stream.XORKeyStream(skip, skip)
	stream.XORKeyStream(dst, src)
}

// SealValue returns a header and the encrypted value.
func (k *Keyring) SealValue(plain, context []byte) []byte {
	if k == nil {
		return plain
	}
	c := k.NewCipher()
	return c.Seal(c.Header, plain, context)
}

// OpenValue reverses SealValue. It returns a value without a header as it is.
func (k *Keyring) OpenValue(stored, context []byte) ([]byte, error) {
	c, err := k.OpenCipher(stored)
	if c == nil {
		return stored, err
	}
	return c.Open(stored[HeaderBytes:], context)
}
