package encryption

import (
	"bytes"
	"context"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
)

// These tests need no server. cmd/internal/proof/conformance has the others.

type hexBytes []byte

func (b *hexBytes) UnmarshalText(text []byte) (err error) {
	*b, err = hex.DecodeString(string(text))
	return err
}

type vectors struct {
	MasterKey, KeyMaterial, WrappedKey hexBytes
	KeyName, KeyID, MasterKeyID        string
	Deterministic, Randomized, Invalid []struct {
		Name, Field           string
		Plaintext, Ciphertext hexBytes
		Equal                 []hexBytes
		Code                  client.Code
	}
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func codeOf(err error) client.Code {
	if e, ok := errors.AsType[*client.Error](err); ok {
		return e.Code
	}
	return 0
}

// load returns the vectors, and a client that has their key in its cache.
func load(t testing.TB) (v vectors, c *Client, key *dataKey) {
	text, err := os.ReadFile("../../testdata/encryption/vectors.json")
	must(t, err)
	must(t, json.Unmarshal(text, &v))
	master, err := LocalMasterKey(v.MasterKey)
	must(t, err)
	c, err = New(new(client.DB), Options{MasterKeys: []MasterKey{master}, CacheTTL: time.Hour})
	must(t, err)
	material, err := c.unwrap(t.Context(), Key{Name: v.KeyName, ID: v.KeyID, MasterKey: v.MasterKeyID, Wrapped: v.WrappedKey})
	must(t, err)
	key = deriveKey(v.KeyName, material)
	c.cache.entry("_id:" + v.KeyName).key = key
	c.cache.entry("keyId:" + v.KeyID).key = key
	return v, c, key
}

func TestVectors(t *testing.T) {
	v, c, _ := load(t)
	for _, x := range v.Deterministic {
		for _, input := range append(x.Equal, x.Plaintext) {
			got, err := c.EncryptDeterministic(t.Context(), v.KeyName, x.Field, doc.Raw(input))
			if err != nil || got.Subtype != 0xec || !bytes.Equal(got.Data, x.Ciphertext) {
				t.Errorf("%s: %x is encrypted as %x: %v", x.Name, input, got.Data, err)
			}
		}
	}
	for _, x := range append(v.Deterministic, v.Randomized...) {
		var got doc.Raw
		if err := c.Decrypt(t.Context(), doc.Binary{Subtype: Subtype, Data: x.Ciphertext}, &got); err != nil || !bytes.Equal(got, x.Plaintext) {
			t.Errorf("%s is decrypted as %x: %v", x.Name, []byte(got), err)
		}
	}
	for _, x := range v.Invalid {
		if x.Code == api.CodeDataKeyNotFound {
			continue // needs a vault
		}
		if err := c.Decrypt(t.Context(), doc.Binary{Subtype: Subtype, Data: x.Ciphertext}, new(any)); codeOf(err) != x.Code {
			t.Errorf("%s: %v, want code %d", x.Name, err, x.Code)
		}
	}
}

func TestDocuments(t *testing.T) {
	type patient struct {
		ID      string           `idb:"_id"`
		Updated client.Timestamp `idb:"_updatedAt"`
		Notes   string           `idb:"notes"`
	}
	v, c, _ := load(t)
	ctx, ada := t.Context(), client.D{"notes": "secret"}
	first, err := c.EncryptDocument(ctx, v.KeyName, Fields{"notes": Randomized}, ada)
	must(t, err)
	second, err := c.EncryptDocument(ctx, v.KeyName, Fields{"notes": Randomized}, ada)
	if must(t, err); first.Equal(second) || bytes.Contains(first, []byte("secret")) {
		t.Errorf("encrypted as %v and %v", first, second)
	}
	var got patient
	if must(t, c.DecryptDocument(ctx, client.NewDocument("ada", 1, 77, false, first), &got)); got != (patient{"ada", 77, "secret"}) {
		t.Errorf("decrypted as %+v", got)
	}

	for _, fields := range []Fields{{"": Randomized}, {"a..b": Randomized}, {"a.0": Randomized}, {"a.$[].b": Randomized}, {"notes": "random"}} {
		if _, err := c.EncryptDocument(ctx, v.KeyName, fields, ada); codeOf(err) != api.CodeBadRequest {
			t.Errorf("%v: %v", fields, err)
		}
	}
	if _, err := c.EncryptDocument(ctx, v.KeyName, nil, "text"); codeOf(err) != api.CodeBadDocument {
		t.Errorf("a string as a document: %v", err)
	}
	if err := c.Decrypt(ctx, []byte(v.Randomized[0].Ciphertext), new(any)); !errors.Is(err, ErrCiphertext) {
		t.Errorf("plain bytes: %v", err)
	}
}

func TestMasterKeys(t *testing.T) {
	v, c, _ := load(t)
	if _, err := c.unwrap(t.Context(), Key{Name: "another", ID: v.KeyID, MasterKey: v.MasterKeyID, Wrapped: v.WrappedKey}); !errors.Is(err, ErrMasterKey) {
		t.Errorf("a key under another name: %v", err)
	}
	if _, err := LocalMasterKey([]byte("short")); !errors.Is(err, ErrMasterKey) {
		t.Errorf("a short master key: %v", err)
	}
	if _, err := New(nil, Options{}); !errors.Is(err, ErrMasterKey) {
		t.Errorf("no master key: %v", err)
	}
	outage := errors.New("the KMS is down")
	for _, cause := range []error{nil, outage} {
		c.masterKeys[0].Unwrap = func(context.Context, []byte) ([]byte, error) { return make([]byte, keySize), cause }
		if _, err := c.wrap(t.Context(), "ada", v.KeyMaterial); codeOf(err) != api.CodeBadMasterKey || errors.Is(err, outage) != (cause != nil) {
			t.Errorf("a KMS that cannot unwrap (%v): %v", cause, err)
		}
	}
}

func TestCache(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := keyCache{ttl: time.Minute, entries: map[string]*cacheEntry{}}
		loads := 0
		get := func(during func() error) {
			_, _ = c.get(t.Context(), "a", func() (*dataKey, error) {
				loads++
				if err := during(); err != nil {
					return nil, err
				}
				return &dataKey{}, nil
			})
		}
		slow := func() error { time.Sleep(time.Second); return nil }
		expect := func(want int, when string) {
			t.Helper()
			if get(slow); loads != want {
				t.Fatalf("%s: %d loads, want %d", when, loads, want)
			}
		}
		var callers sync.WaitGroup
		for range 10 {
			callers.Go(func() { get(slow) })
		}
		callers.Wait()
		time.Sleep(58 * time.Second)
		expect(1, "before the expiry")
		time.Sleep(time.Second)
		expect(2, "a minute after the first load began")
		c.clear()
		get(func() error { c.clear(); return nil })
		expect(4, "after a deletion during the load")
		c.clear()
		get(func() error { return ErrKeyNotFound })
		expect(6, "after a failure")
		for i := range maxCachedKeys + 5 {
			c.entry(fmt.Sprint(i))
		}
		if len(c.entries) != maxCachedKeys {
			t.Errorf("%d entries", len(c.entries))
		}
	})
}

// FuzzCiphertext: only what the key has sealed can be opened, and anything can be sealed.
func FuzzCiphertext(f *testing.F) {
	v, _, key := load(f)
	for _, x := range append(v.Randomized, v.Invalid...) {
		f.Add([]byte(x.Ciphertext))
	}
	f.Fuzz(func(t *testing.T, data []byte) {
		plaintext, err := key.open(data)
		if code := codeOf(err); err != nil && code != api.CodeBadCiphertext && code != api.CodeUnsupported {
			t.Fatal(err)
		}
		if err == nil && !bytes.Equal(key.seal(data[headerSize:][:nonceSize], plaintext), data) {
			t.Fatalf("opened as %x", plaintext)
		}
		if plaintext, err = key.open(key.sealDeterministic("f", data)); err != nil || !bytes.Equal(plaintext, data) {
			t.Fatalf("after a round trip: %x, %v", plaintext, err)
		}
	})
}
