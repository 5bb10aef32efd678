package registry

import (
	"bytes"
	"errors"
	"io"
	"io/fs"
	"os"
	"strings"

	"aead.dev/minisign"

	"github.com/impossibledb/idb/client/api"
)

const (
	signatureLines = 4
	maxKeyBytes    = 4 << 10
)

// SecretKey signs indexes or packages.
type SecretKey struct{ key minisign.PrivateKey }

// Public returns the key that verifies the signatures.
func (k *SecretKey) Public() PublicKey {
	return PublicKey(k.key.Public().(minisign.PublicKey).String())
}

// PublicKey is a minisign public key in base64.
type PublicKey string

func (k PublicKey) parse() (key minisign.PublicKey, err error) {
	err = key.UnmarshalText([]byte(k))
	return key, err
}

// GenerateKey writes a new key pair to the files NAME.key and NAME.pub. It replaces neither.
func GenerateKey(name string) (*SecretKey, error) {
	public, secret, err := minisign.GenerateKey(nil)
	if err != nil {
		return nil, err
	}
	publicText, _ := public.MarshalText() // neither fails
	secretText, _ := secret.MarshalText()
	if err := createFile(name+".key", secretText, 0o600); err != nil {
		return nil, err
	}
	if err := createFile(name+".pub", publicText, 0o644); err != nil {
		return nil, errors.Join(err, os.Remove(name+".key"))
	}
	return &SecretKey{secret}, nil
}

func createFile(path string, line []byte, mode fs.FileMode) error {
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, mode)
	if errors.Is(err, fs.ErrExist) {
		return api.Refuse(api.CodeAlreadyExists, "%s exists, and a key is never replaced (choose another name)", path)
	} else if err != nil {
		return err
	}
	_, err = f.Write(append(line, '\n'))
	return errors.Join(err, f.Sync(), f.Close())
}

// ReadSecretKey reads a minisign secret key that has no password.
func ReadSecretKey(path string) (*SecretKey, error) {
	text, err := readFile(path, maxKeyBytes)
	if err != nil {
		return nil, invalid("cannot read the secret key: %v", err)
	}
	k := &SecretKey{}
	if text = trimKey(text); minisign.IsEncrypted(text) {
		return nil, invalid("%s has a password, which idb does not support (remove it with minisign -C -W)", path)
	}
	if k.key.UnmarshalText(text) != nil {
		return nil, invalid("%s is not a secret key (idb registry keygen writes one to NAME.key)", path)
	}
	return k, nil
}

// ReadPublicKey takes a public key, or the path of a file with one.
func ReadPublicKey(keyOrPath string) (PublicKey, error) {
	key, err := PublicKey(strings.TrimSpace(keyOrPath)).parse()
	if err != nil {
		text, _ := readFile(keyOrPath, maxKeyBytes) // one message covers both forms
		key, err = PublicKey(trimKey(text)).parse()
	}
	if err != nil {
		return "", invalid("%.70q is neither a public key nor a readable file with one (idb registry keygen writes NAME.pub)", keyOrPath)
	}
	return PublicKey(key.String()), nil
}

func trimKey(text []byte) []byte { return bytes.TrimSpace(bytes.TrimPrefix(text, byteOrderMark)) }

var byteOrderMark = []byte("\ufeff")

// sign returns a signed file.
func (k *SecretKey) sign(content []byte) []byte {
	r := minisign.NewReader(bytes.NewReader(content)) // it makes the prehashed signature that minisign expects
	_, _ = io.Copy(io.Discard, r)
	return append(append(bytes.TrimSpace(r.Sign(k.key)), '\n'), content...)
}

func splitSigned(file []byte) (signature, content []byte) {
	content = file
	for range signatureLines {
		_, content, _ = bytes.Cut(content, []byte("\n"))
	}
	return file[:len(file)-len(content)], content
}

// verify returns the content of a signed file, and which of the keys has signed it.
func verify(name string, file []byte, keys ...PublicKey) (content []byte, signer int, err error) {
	text, content := splitSigned(file)
	var signature minisign.Signature
	if signature.UnmarshalText(text) != nil {
		return nil, 0, tampered(name, "it does not begin with a signature")
	}
	err = api.Refuse(api.CodeUnknownSigner, "unknown signer: %s is signed by key %016X, which is not trusted for it", name, signature.KeyID)
	for i, k := range keys {
		key, malformed := k.parse()
		switch {
		case malformed != nil || key.ID() != signature.KeyID:
		case minisign.Verify(key, content, text):
			return content, i, nil
		case bytes.HasSuffix(text, []byte("\r\n")):
			err = tampered(name, "its line endings were converted to CRLF")
		default:
			err = tampered(name, "it does not match its signature")
		}
	}
	return nil, 0, err
}

func tampered(name, why string) error {
	return api.Refuse(api.CodeRegistryTampered, "tampered file: %s: %s", name, why)
}

func invalid(format string, args ...any) error {
	return api.Refuse(api.CodeBadRequest, format, args...)
}
