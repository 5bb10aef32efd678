package encryption

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
)

// Mode is how a field is encrypted.
type Mode string

const (
	// Deterministic gives equal values of one key and field the same ciphertext, so equality filters and
	// unique indexes work. The server can see which values are equal.
	Deterministic Mode = "deterministic"
	// Randomized gives a different ciphertext each time.
	Randomized Mode = "randomized"
)

// Fields has the mode of each field to encrypt, by dotted path. A path through an array applies to all elements.
type Fields map[string]Mode

// Options configure a Client.
type Options struct {
	// MasterKeys unwrap data keys. The first one also wraps them.
	MasterKeys []MasterKey
	// Vault is the name of the key vault. Empty means "keyvault".
	Vault string
	// CacheTTL is how long a data key is used without reading it again, also after another client has deleted
	// it. Zero means one minute, and a negative value disables the cache.
	CacheTTL time.Duration
}

// Client encrypts and decrypts values. It is safe for concurrent use; share one, because it caches keys.
type Client struct {
	vault      *client.Collection
	masterKeys []MasterKey
	cache      keyCache
}

// New returns a Client for a key vault of db. It sends no request.
func New(db *client.DB, o Options) (*Client, error) {
	incomplete := func(m MasterKey) bool { return m.ID == "" || m.Wrap == nil || m.Unwrap == nil }
	if len(o.MasterKeys) == 0 || slices.ContainsFunc(o.MasterKeys, incomplete) {
		return nil, fmt.Errorf("%w: at least one is needed, and each needs an ID, Wrap and Unwrap", ErrMasterKey)
	}
	return &Client{
		vault:      db.Collection(cmp.Or(o.Vault, "keyvault")),
		masterKeys: slices.Clone(o.MasterKeys),
		cache:      keyCache{ttl: cmp.Or(o.CacheTTL, time.Minute), entries: map[string]*cacheEntry{}},
	}, nil
}

// Encrypt returns a randomized ciphertext of a value. It creates the data key if necessary.
func (c *Client) Encrypt(ctx context.Context, keyName string, value any) (doc.Binary, error) {
	return c.encrypt(ctx, keyName, true, Randomized, "", value)
}

// EncryptDeterministic returns the ciphertext of a value in the field with this path. It creates the data key
// if necessary.
func (c *Client) EncryptDeterministic(ctx context.Context, keyName, field string, value any) (doc.Binary, error) {
	return c.encrypt(ctx, keyName, true, Deterministic, field, value)
}

// FilterValue is EncryptDeterministic for an equality filter. It never creates a key.
func (c *Client) FilterValue(ctx context.Context, keyName, field string, value any) (doc.Binary, error) {
	return c.encrypt(ctx, keyName, false, Deterministic, field, value)
}

func (c *Client) encrypt(ctx context.Context, keyName string, create bool, mode Mode, field string, value any) (doc.Binary, error) {
	raw, err := marshal(value)
	if err != nil {
		return doc.Binary{}, err
	}
	key, err := c.key(ctx, "_id", keyName, create)
	if err != nil {
		return doc.Binary{}, err
	}
	return doc.Binary{Subtype: Subtype, Data: key.encrypt(mode, field, raw)}, nil
}

// badPath matches paths with an empty name, an array position or an operator, which would encrypt nothing.
var badPath = regexp.MustCompile(`(^|\.)(\d*|\$[^.]*)(\.|$)`)

// EncryptDocument returns a document, such as a struct or a map, with those of the fields encrypted that it
// has. It creates the data key if necessary.
func (c *Client) EncryptDocument(ctx context.Context, keyName string, fields Fields, document any) (client.Raw, error) {
	for path, mode := range fields {
		if badPath.MatchString(path) || mode != Deterministic && mode != Randomized {
			return nil, reject(api.CodeBadRequest, "field %q: want a path without array positions, and a mode", path)
		}
	}
	raw, err := marshal(document)
	if err != nil {
		return nil, err
	}
	if raw.Kind() != doc.KindMap {
		return nil, reject(api.CodeBadDocument, "a document must be an object")
	}
	key, err := c.key(ctx, "_id", keyName, true)
	if err != nil {
		return nil, err
	}
	return rewrite(nil, raw, "", func(path string, v doc.Raw) (doc.Raw, error) {
		if mode, ok := fields[path]; ok {
			return doc.AppendBinary(nil, Subtype, key.encrypt(mode, path, v)), nil
		}
		return nil, nil
	})
}

// Decrypt decodes the value of a ciphertext, which is a doc.Binary or a Raw, into the pointer result.
func (c *Client) Decrypt(ctx context.Context, ciphertext, result any) error {
	raw, err := marshal(ciphertext)
	if subtype, _, _ := raw.Binary(); err != nil || subtype != Subtype {
		return fmt.Errorf("%w: the value is not encrypted", ErrCiphertext)
	}
	return c.DecryptDocument(ctx, raw, result)
}

// DecryptDocument decodes a document, such as a *client.Document or a Raw, into the pointer result, with all
// of its ciphertexts decrypted.
func (c *Client) DecryptDocument(ctx context.Context, document, result any) error {
	raw, err := marshal(document)
	if err != nil {
		return err
	}
	raw, err = rewrite(nil, raw, "", func(_ string, v doc.Raw) (doc.Raw, error) {
		subtype, ciphertext, _ := v.Binary()
		if subtype != Subtype {
			return nil, nil
		}
		id, err := keyIDOf(ciphertext)
		if err != nil {
			return nil, err
		}
		key, err := c.key(ctx, "keyId", id, false)
		if err != nil {
			return nil, err
		}
		return key.open(ciphertext)
	})
	if err != nil {
		return err
	}
	if d, ok := document.(*client.Document); ok {
		meta := doc.Meta{ID: d.ID, Version: d.Version, Created: d.CreatedAt, Updated: d.UpdatedAt}
		return badDocument(doc.Form2.DecodeDocument(meta, raw, result))
	}
	return badDocument(raw.Decode(result))
}

func (k *dataKey) encrypt(mode Mode, field string, v doc.Raw) []byte {
	if mode == Randomized {
		return k.sealRandomized(v)
	}
	normalized, _ := rewrite(nil, doc.Sorted(v), "", shortestInteger)
	return k.sealDeterministic(field, normalized)
}

// shortestInteger gives a whole number one encoding, whatever its type in the application.
func shortestInteger(_ string, v doc.Raw) (doc.Raw, error) {
	if n, ok := v.Int(); ok {
		return doc.AppendInt(nil, n), nil
	}
	if f, ok := v.Float(); ok && f == math.Trunc(f) && f >= -1<<63 && f < 1<<63 {
		return doc.AppendInt(nil, int64(f)), nil
	}
	return nil, nil
}

// rewrite appends v, in which each value is replaced by the result of replace unless that is nil.
func rewrite(dst []byte, v doc.Raw, path string, replace func(path string, v doc.Raw) (doc.Raw, error)) ([]byte, error) {
	replacement, err := replace(path, v)
	switch {
	case replacement != nil || err != nil:
		return append(dst, replacement...), err
	case v.Kind() == doc.KindMap:
		dst = doc.AppendMapHead(dst, v.Len())
	case v.Kind() == doc.KindArray:
		dst = doc.AppendArrayHead(dst, v.Len())
	default:
		return append(dst, v...), nil
	}
	for it := v.Iter(); err == nil && it.Next(); {
		inner := path
		if v.Kind() == doc.KindMap {
			dst = doc.AppendText(dst, it.Key())
			inner = strings.TrimPrefix(path+"."+string(it.Key()), ".")
		}
		dst, err = rewrite(dst, it.Value(), inner, replace)
	}
	return dst, err
}

func marshal(v any) (doc.Raw, error) {
	if d, ok := v.(*client.Document); ok {
		return d.Body(), nil
	}
	raw, err := doc.Form2.Marshal(v)
	return raw, badDocument(err)
}

func badDocument(err error) error {
	if err == nil {
		return nil
	}
	return reject(api.CodeBadDocument, "%v", err)
}
