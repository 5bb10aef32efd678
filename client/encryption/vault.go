package encryption

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"
	"time"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
)

// MasterKey wraps and unwraps data keys, usually by calling a KMS.
type MasterKey struct {
	// ID is stored with each data key, and selects the master key that unwraps it.
	ID           string
	Wrap, Unwrap func(context.Context, []byte) ([]byte, error)
}

// LocalMasterKey returns the master key of 32 random bytes.
func LocalMasterKey(secret []byte) (MasterKey, error) {
	if len(secret) != keySize {
		return MasterKey{}, fmt.Errorf("%w: it has %d bytes instead of %d", ErrMasterKey, len(secret), keySize)
	}
	k := deriveKey("", secret)
	return MasterKey{
		ID:     "local:" + k.hexID(),
		Wrap:   func(_ context.Context, material []byte) ([]byte, error) { return k.sealRandomized(material), nil },
		Unwrap: func(_ context.Context, wrapped []byte) ([]byte, error) { return k.open(wrapped) },
	}, nil
}

// Key is a document of the key vault.
type Key struct {
	Name      string    `idb:"_id"`
	CreatedAt time.Time `idb:"_createdAt,omitempty"`
	ID        string    `idb:"keyId"`
	MasterKey string    `idb:"masterKey"`
	Wrapped   []byte    `idb:"wrappedKey"`
}

// CreateVault creates the key vault and its index, unless they exist. It needs the manage permission.
func (c *Client) CreateVault(ctx context.Context) error {
	if err := c.vault.MarkKeyVault(ctx); err != nil {
		return err
	}
	_, err := c.vault.CreateIndex(ctx, client.Index{Fields: []string{"keyId"}})
	return err
}

// CreateKey creates a data key, unless one has the name. Encryption does this at a name's first use.
func (c *Client) CreateKey(ctx context.Context, name string) error {
	if exists, err := c.vault.Exists(ctx, name); exists || err != nil {
		return err
	}
	// An ordinary collection would keep the key in its history and in backups.
	policies, err := c.vault.Policies(ctx)
	if err != nil && !errors.Is(err, client.ErrCollectionNotFound) {
		return err
	}
	if api.FindPolicy(policies, api.PolicyKeyVault) == nil {
		return reject(api.CodeBadCollection, "%s is not a key vault (call CreateVault)", c.vault.Name())
	}
	key, err := c.wrap(ctx, name, randomBytes(keySize))
	if err != nil {
		return err
	}
	if _, err = c.vault.Insert(ctx, name, key); errors.Is(err, client.ErrAlreadyExists) {
		return nil // another client was first
	}
	return err
}

// Keys yields the data keys in order of name.
func (c *Client) Keys(ctx context.Context) iter.Seq2[Key, error] {
	return client.Find[Key](ctx, c.vault, client.D{})
}

// DeleteKey makes all values of a data key unreadable: for this Client at once, and for others when their
// caches expire. It cannot be undone. The next use of the name creates a new key.
func (c *Client) DeleteKey(ctx context.Context, name string) error {
	defer c.cache.clear()
	_, err := c.vault.Delete(ctx, name)
	return c.keyError(err, name)
}

// RewrapKeys wraps all data keys with the first master key, and returns how many it has changed. The
// encrypted values stay as they are. After an error, call it again.
func (c *Client) RewrapKeys(ctx context.Context) (changed int, err error) {
	for old, err := range client.Find[Key](ctx, c.vault, client.D{"masterKey": client.D{"$ne": c.masterKeys[0].ID}}) {
		if err != nil {
			return changed, err
		}
		material, err := c.unwrap(ctx, old)
		if err != nil {
			return changed, err
		}
		key, err := c.wrap(ctx, old.Name, material)
		if err != nil {
			return changed, err
		}
		// The filter skips a key that was deleted or replaced meanwhile.
		filter := client.D{"_id": key.Name, "keyId": key.ID}
		done, err := c.vault.UpdateWhere(ctx, filter, client.Set("masterKey", key.MasterKey).Set("wrappedKey", key.Wrapped))
		if err != nil {
			return changed, err
		}
		changed += int(done.Modified)
	}
	return changed, nil
}

// key returns the data key whose document has a value in the field "_id" or "keyId".
func (c *Client) key(ctx context.Context, field, value string, create bool) (*dataKey, error) {
	return c.cache.get(ctx, field+":"+value, func() (*dataKey, error) {
		if create {
			if err := c.CreateKey(ctx, value); err != nil {
				return nil, err
			}
		}
		keys, err := client.Collect(client.Find[Key](ctx, c.vault, client.D{field: value}, client.Limit(1)))
		if err != nil || len(keys) == 0 {
			return nil, c.keyError(cmp.Or(err, client.ErrNotFound), value)
		}
		material, err := c.unwrap(ctx, keys[0])
		if err != nil {
			return nil, err
		}
		return deriveKey(keys[0].Name, material), nil
	})
}

func (c *Client) keyError(err error, label string) error {
	if errors.Is(err, client.ErrNotFound) || errors.Is(err, client.ErrCollectionNotFound) {
		return fmt.Errorf("%w: %s has no key %q (it may have been deleted)", ErrKeyNotFound, c.vault.Name(), label)
	}
	return err
}

func (c *Client) wrap(ctx context.Context, name string, material []byte) (Key, error) {
	master := c.masterKeys[0]
	wrapped, err := master.Wrap(ctx, slices.Clone(material))
	if err != nil {
		return Key{}, fmt.Errorf("%w: %s cannot wrap the data key %q: %w", ErrMasterKey, master.ID, name, err)
	}
	key := Key{Name: name, ID: deriveKey(name, material).hexID(), MasterKey: master.ID, Wrapped: wrapped}
	_, err = c.unwrap(ctx, key) // storing a key that cannot be unwrapped would lose its data
	return key, err
}

func (c *Client) unwrap(ctx context.Context, key Key) ([]byte, error) {
	i := slices.IndexFunc(c.masterKeys, func(m MasterKey) bool { return m.ID == key.MasterKey })
	if i < 0 {
		return nil, fmt.Errorf("%w: the data key %q needs %s, which is not configured", ErrMasterKey, key.Name, key.MasterKey)
	}
	material, err := c.masterKeys[i].Unwrap(ctx, key.Wrapped)
	if err == nil && deriveKey(key.Name, material).hexID() != key.ID {
		err = errors.New("the result is another key")
	}
	if err != nil {
		return nil, fmt.Errorf("%w: %s cannot unwrap the data key %q: %w", ErrMasterKey, key.MasterKey, key.Name, err)
	}
	return material, nil
}
