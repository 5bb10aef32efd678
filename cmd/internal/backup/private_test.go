package backup

import (
	"errors"
	"slices"
	"strings"
	"testing"
)

// Nothing in an encrypted destination names a collection or a document, neither while a
// copy is under way nor afterwards. Without the key, copies can still be listed and checked.
func TestNothingIsNamed(t *testing.T) {
	w, s := newWorld(t), OpenDir(t.TempDir())
	c := w.create("layoffs")
	for _, id := range []string{"ada-lovelace", "bob"} {
		w.write(c, id, 1)
	}
	key, _ := NewKey()
	unnamed := func(when string) {
		t.Helper()
		names, err := s.List(t.Context(), "")
		if err != nil || len(names) == 0 {
			t.Fatal(names, err)
		}
		for _, name := range names {
			b, err := readAll(t.Context(), s, name)
			if err != nil {
				t.Fatal(err)
			}
			for _, secret := range []string{"layoffs", "lovelace"} {
				if strings.Contains(string(b), secret) {
					t.Errorf("%s: %s has the word %s", when, name, secret)
				}
			}
		}
	}
	w.fail = 5 // the file is written, and the copy is not finished
	if _, err := Create(t.Context(), w, s, CreateOptions{Key: key}); !errors.Is(err, errCut) {
		t.Fatal(err)
	}
	unnamed("interrupted")
	w.fail = 0
	if _, err := Create(t.Context(), w, s, CreateOptions{Key: key}); err != nil {
		t.Fatal(err)
	}
	w.write(c, "bob", 2)
	if _, err := Create(t.Context(), w, s, CreateOptions{Key: key}); err != nil {
		t.Fatal(err)
	}
	unnamed("finished")

	for _, k := range []*Key{nil, key} {
		all, files, err := Verify(t.Context(), s, k, new(Progress), func(err error) { t.Error(err) })
		if err != nil || len(all) != 2 || files != 2 || (all[0].Collections[0].Name != "") != (k != nil) {
			t.Errorf("with the key %v: %d copies, %d files, %v", k != nil, len(all), files, err)
		}
	}
	if got, err := restoredAt(t, s, RestoreOptions{Key: key}); err != nil || len(got["layoffs"]) != 2 {
		t.Errorf("restored %v, %v", got, err)
	}

	// Manifests that were written before they had a private part are read too.
	all, err := List(t.Context(), s, key)
	if err != nil {
		t.Fatal(err)
	}
	for _, m := range all {
		b, err := encodeSealed(m)
		if err == nil {
			err = writeAll(t.Context(), s, copyName(m.ID), b)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	if got, err := restoredAt(t, s, RestoreOptions{Key: key}); err != nil || len(got["layoffs"]) != 2 {
		t.Errorf("restored from plain manifests: %v, %v", got, err)
	}

	// With another key a copy begins anew: nobody would have both keys at once.
	other, _ := NewKey()
	made, err := Create(t.Context(), w, s, CreateOptions{Key: other})
	if err != nil || made.Collections[0].Has != Whole {
		t.Fatalf("%+v, %v", made, err)
	}
	if got, err := restoredAt(t, s, RestoreOptions{Key: other}); err != nil || len(got["layoffs"]) != 2 {
		t.Errorf("restored with another key: %v, %v", got, err)
	}
}

// A backup without a key is rejected before it changes anything in an encrypted destination.
func TestForgottenKey(t *testing.T) {
	w, s := newWorld(t), OpenDir(t.TempDir())
	c := w.create("orders")
	w.write(c, "a", 1)
	w.write(c, "b", 1)
	key, _ := NewKey()
	rejected := func(when string) {
		t.Helper()
		before, _ := s.List(t.Context(), "")
		_, err := Create(t.Context(), w, s, CreateOptions{})
		after, _ := s.List(t.Context(), "")
		if !errors.Is(err, ErrEncrypted) || !slices.Equal(before, after) {
			t.Fatalf("%s: %v; the files were %v, and are %v", when, err, before, after)
		}
	}
	w.fail = 5
	if _, err := Create(t.Context(), w, s, CreateOptions{Key: key}); !errors.Is(err, errCut) {
		t.Fatal(err)
	}
	w.fail = 0
	rejected("interrupted")
	if _, err := Create(t.Context(), w, s, CreateOptions{Key: key}); err != nil {
		t.Fatal(err)
	}
	w.write(c, "b", 2)
	rejected("finished")
	if made, err := Create(t.Context(), w, s, CreateOptions{Key: key}); err != nil || made.All() {
		t.Fatalf("the chain does not continue: %+v, %v", made, err)
	}
	if _, err := Create(t.Context(), w, s, CreateOptions{AllowUnencrypted: true}); err != nil {
		t.Fatal(err)
	}
	if got, err := restoredAt(t, s, RestoreOptions{}); err != nil || len(got["orders"]) != 2 {
		t.Errorf("restored without a key: %v, %v", got, err)
	}
}
