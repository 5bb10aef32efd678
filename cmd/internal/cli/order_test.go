package cli

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/cmd/internal/exit"
)

func (r *restoreRig) wantOrder(collection, after string, want []string) {
	r.t.Helper()
	var got []string
	for d, err := range r.db.Collection(collection).Find(r.t.Context(), nil) {
		r.must(err)
		got = append(got, d.ID)
	}
	if !slices.Equal(got, want) {
		r.t.Fatalf("after %s, %s has %d documents: %.200s, want %d: %.200s", after, collection, len(got), fmt.Sprint(got), len(want), fmt.Sprint(want))
	}
}

// The order of an imported file survives everything that copies or moves documents.
func TestInsertionOrderSurvives(t *testing.T) {
	t.Parallel()
	r, ctx, dir := newRestoreRig(t), t.Context(), t.TempDir()
	r.run(`put shop.plain a {}`)
	r.says(r.run("cluster settings --insertion-order"), `"insertionOrder":true`)
	var want []string
	var lines strings.Builder
	for _, n := range rand.New(rand.NewPCG(1, 1)).Perm(1200) {
		want = append(want, fmt.Sprint("d", n))
		fmt.Fprintf(&lines, "{\"_id\":\"d%d\"}\n", n)
	}
	want = append(want, doc.EmptyID, strings.Repeat("x", 1024))
	fmt.Fprintf(&lines, "{\"_id\":\"\"}\n{\"_id\":%q}\n", want[len(want)-1])
	r.must(os.WriteFile(dir+"/in.json", []byte(lines.String()), 0o600))
	r.run("import shop.new %s/in.json", dir)
	r.wantOrder("shop.new", "the import", want)
	r.run("collection rename shop.new shop.c")
	r.must(errorOf(r.db.Collection("shop.c").UpdateWhere(ctx, nil, client.Set("n", 1), client.InParts())))
	r.wantOrder("shop.c", "a rename and an update", want)
	for _, err := range r.db.Collection("shop.c").Aggregate(ctx, []client.D{{"$out": "shop.out"}}) {
		r.must(err)
	}
	r.wantOrder("shop.out", "$out", want)
	r.run("export shop.c --file %s/out.json", dir)
	r.run("backup create %s/b", dir)
	r.run("backup restore %s/b --collection shop.c --into restored", dir)
	r.wantOrder("restored", "a restore", want)
	r.run("backup restore %s/b --collection shop.plain --into plain", dir)
	if shown := r.run("collection show plain"); strings.Contains(shown, "insertionOrder") {
		t.Errorf("the restore took the cluster's default: %s", shown)
	}
	r.run("cluster settings --insertion-order=false")
	r.run("import exported %s/out.json", dir)
	r.wantOrder("exported", "an export", want)

	r.says(r.run("collection alter exported --capped-size 1MiB --capped-documents 3"), `"cappedDocuments":3`)
	r.says(r.run("collection list"), "--capped-size 1048576", "--capped-documents 3", "--insertion-order")
	r.wantOrder("exported", "the cap", want[len(want)-3:])
	tailing, stop := context.WithCancel(ctx)
	defer stop()
	var tailed []string
	for d, err := range r.db.Collection("exported").Tail(tailing, nil) {
		if errors.Is(err, context.Canceled) {
			break
		}
		r.must(err)
		if tailed = append(tailed, d.ID); len(tailed) == 3 {
			r.run("put exported a {}")
		} else if d.ID == "a" {
			stop()
		}
	}
	if !slices.Equal(tailed, append(slices.Clone(want[len(want)-3:]), "a")) {
		t.Errorf("tailed %.300s", fmt.Sprint(tailed))
	}
	r.exits(exit.Refused, "find shop.plain --follow")
	r.run("check")
}
