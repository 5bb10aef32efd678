package cli

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/cmd/internal/exit"
)

func TestReplacingManyWarns(t *testing.T) {
	_, addr := devCluster(t)
	env := []string{"IDB_ADDR=" + addr}
	runCLI(t, "", env, "put", "users", "ada", `{"n":1}`)
	for _, tc := range []struct {
		words []string
		warns bool
	}{
		{[]string{`{"plan":"pro"}`}, true},
		{[]string{`{"plan":"pro"}`, "--limit", "1"}, false},
		{[]string{`{"$set":{"plan":"pro"}}`}, false},
	} {
		code, _, errOut := runCLI(t, "", env, append([]string{"update", "users", "--where", "{}"}, tc.words...)...)
		if code != exit.OK || strings.Contains(errOut, "warning: an update without operators") != tc.warns {
			t.Errorf("%q: exit %d: %s", tc.words, code, errOut)
		}
	}
}

// Each word of 200 letters has 10,000 terms, and each term has the field's name: about 6 MiB together.
func TestIndexWorkIsBounded(t *testing.T) {
	_, addr := devCluster(t)
	env, field := []string{"IDB_ADDR=" + addr}, strings.Repeat("t", 500)
	mapping := `{"mappings":{"fields":{"` + field + `":{"type":"autocomplete","tokenization":"nGram","maxGrams":64}}}}`
	runCLI(t, "", env, "collection", "create", "genes", "--separator", "/") // keeps g/* in one shard group
	runCLI(t, "", env, "put", "genes", "first", "{}")
	code, _, errOut := runCLI(t, "", env, "index", "create", "genes", mapping, "--search", "--wait", "1m")
	if code != exit.OK {
		t.Fatal(errOut)
	}
	db, err := client.Dial(t.Context(), addr)
	if err != nil {
		t.Fatal(err)
	}
	defer db.Close()
	random := rand.New(rand.NewPCG(1, 2))
	gene := func(words int) client.D {
		var text []byte
		for i := range 201 * words {
			text = append(text, "acgt"[random.IntN(4)])
			if i%201 == 200 {
				text[i] = ' '
			}
		}
		return client.D{field: string(text)}
	}
	wantRejected := func(err error, reason string) {
		t.Helper()
		if !errors.Is(err, client.ErrTooLarge) || !strings.Contains(err.Error(), reason) {
			t.Errorf("got %v, want %q", err, reason)
		}
	}

	genes := db.Collection("genes")
	_, err = genes.Put(t.Context(), "large", gene(12))
	wantRejected(err, "the document needs more than 64 MiB")
	err = db.Transact(t.Context(), func(tx *client.Tx) error {
		for i := range 25 {
			if err := tx.Collection("genes").Put(fmt.Sprint("g/", i), gene(1)); err != nil {
				return err
			}
		}
		return nil
	})
	wantRejected(err, "the transaction changes more than 128 MiB")
	if _, err := genes.Put(t.Context(), "small", gene(1)); err != nil {
		t.Error(err)
	}
	if n, err := genes.Count(t.Context()); n != 2 || err != nil {
		t.Errorf("%d documents are stored, want 2 (%v)", n, err)
	}
}
