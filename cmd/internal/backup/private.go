package backup

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"

	"filippo.io/age"
)

// The manifest of an encrypted copy has two parts. Anybody may read what is needed to
// list, check and remove copies: times, and the names, sizes and sums of files. The whole
// manifest, with names and options of collections, is in its field "private", encrypted
// with the copy's key.

// ErrEncrypted means that a backup without a key would follow an encrypted one. Nothing was changed.
var ErrEncrypted = errors.New("the last backup is encrypted, and this one has no key " +
	"(give --key-file, or end the encryption with idb backup create --unencrypted)")

// checkEncryption guards against a forgotten key. Such a backup would store the documents in plaintext, and release
// the history that a point-in-time restore since the previous backup needs.
func (o *CreateOptions) checkEncryption(s Store, previous *Copy) error {
	if previous.Key == "" || o.Key != nil || o.AllowUnencrypted {
		return nil
	}
	return fmt.Errorf("%s: %w", s, ErrEncrypted)
}

// conceal encrypts a value for the key.
func (k *Key) conceal(v any) ([]byte, error) {
	text, err := json.Marshal(v)
	if err != nil {
		return nil, err
	}
	var b bytes.Buffer
	w, err := age.Encrypt(&b, k.identity.Recipient())
	if err != nil {
		return nil, err
	}
	_, err = w.Write(text)
	err = errors.Join(err, w.Close())
	return b.Bytes(), err
}

// reveal is the reverse.
func (k *Key) reveal(b []byte, v any) error {
	r, err := age.Decrypt(bytes.NewReader(b), k.identity)
	if err != nil {
		return fmt.Errorf("its encrypted part: %w: %w", err, ErrDamaged)
	}
	text, err := io.ReadAll(r)
	if err == nil {
		err = json.Unmarshal(text, v)
	}
	if err != nil {
		return fmt.Errorf("its encrypted part: %w: %w", err, ErrDamaged)
	}
	return nil
}

// public is what anybody may read of an encrypted copy.
func (c *Copy) public() Copy {
	out := Copy{
		Format: max(privateFormat, c.Format), ID: c.ID, Cluster: c.Cluster, Time: c.Time, Clock: c.Clock, Previous: c.Previous,
		Began: c.Began, Ended: c.Ended, Key: c.Key, CatalogFrom: c.CatalogFrom, Hold: c.Hold, KeepSeconds: c.KeepSeconds,
	}
	for _, x := range c.Collections {
		out.Collections = append(out.Collections, Collection{ID: x.ID, Has: x.Has, Files: x.Files, Continues: x.Continues, Between: x.Between})
	}
	for _, x := range c.Dropped {
		out.Dropped = append(out.Dropped, Collection{ID: x.ID, Has: x.Has, Files: x.Files})
	}
	return out
}

// encode is the manifest's file.
func (c *Copy) encode(key *Key) (_ []byte, err error) {
	if key == nil {
		return encodeSealed(c)
	}
	out := c.public()
	if out.Private, err = key.conceal(c); err != nil {
		return nil, err
	}
	return encodeSealed(&out)
}

// decodeCopy reads it. Without the right key an encrypted copy keeps its Private part,
// and lacks what is only there.
func decodeCopy(b []byte, key *Key) (*Copy, error) {
	c := new(Copy)
	if err := decodeSealed(b, c); err != nil || c.Private == nil || c.Key != key.Public() {
		return c, err
	}
	whole := new(Copy)
	if err := key.reveal(c.Private, whole); err != nil {
		return nil, err
	}
	if whole.ID != c.ID {
		return nil, fmt.Errorf("its encrypted part belongs to the backup %s: %w", whole.ID, ErrDamaged)
	}
	return whole, nil
}

// encode is the notes' file.
func (s *progressState) encode(key *Key) (_ []byte, err error) {
	if key == nil {
		return encodeSealed(s)
	}
	out := progressState{Format: privateFormat, Copy: s.Copy.public()}
	if out.Private, err = key.conceal(s); err != nil {
		return nil, err
	}
	return encodeSealed(&out)
}

// decodeState reads it. Without the right key it is only known whose copy it is.
func decodeState(b []byte, key *Key, s *progressState) error {
	if err := decodeSealed(b, s); err != nil || s.Private == nil || s.Copy.Key != key.Public() {
		return err
	}
	var whole progressState
	if err := key.reveal(s.Private, &whole); err != nil {
		return err
	}
	*s = whole
	return nil
}
