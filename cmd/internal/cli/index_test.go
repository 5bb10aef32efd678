package cli

import (
	"strings"
	"testing"

	"github.com/impossibledb/idb/client"
)

// TestIndexTable: the list of indexes has the options as one types them.
func TestIndexTable(t *testing.T) {
	t.Parallel()
	info := client.IndexInfo{Index: client.Index{Name: "by-shop", Fields: []string{"shop", "-day"}, Include: []string{"total", "buyer.country"}, Sparse: true}}
	var b strings.Builder
	list := indexTable([]indexView{newIndexView(&info)})
	list.write(&b)
	if want := "--include total,buyer.country --sparse"; !strings.Contains(b.String(), want) {
		t.Errorf("%s\nhas no %s", b.String(), want)
	}
}
