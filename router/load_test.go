package router

import (
	"fmt"
	"testing"

	"github.com/impossibledb/idb/placement"
)

// One request of ten is for one document, the others for 10,000 others.
func TestHotDocuments(t *testing.T) {
	var h hotDocuments
	for i := range 100_000 {
		id := fmt.Sprint("d", i*7919%10_000)
		if i%10 == 3 {
			id = "star"
		}
		h.served(placement.PartitionID(i%13), 1, id)
	}
	if got := h.report(); len(got) != 0 {
		t.Errorf("the document lies in one partition, and these are of many: %+v", got)
	}
	h = hotDocuments{}
	for i := range 100_000 {
		p, id := i*31%13, fmt.Sprint("d", i*7919%10_000)
		if i%10 == 3 {
			p, id = 5, "star"
		}
		h.served(placement.PartitionID(p), 1, id)
	}
	got := h.report()
	if len(got) != 1 || got[0].ID != "star" || got[0].Partition != 5 || got[0].Share < 70 || got[0].Share > 130 {
		t.Errorf("one document has a tenth of the requests: %+v", got)
	}
}
