package placement

import "testing"

// A page is encoded after the machine's lock is released, so it must not share the hashes that Apply changes.
func TestAuditPageKeepsItsHashes(t *testing.T) {
	m := NewMachine()
	page := m.Audit(1, 1<<10)
	m.audit.head.Hash[0]++
	m.audit.kept.Hash[0]++
	if page.LastHash[0] != 0 || page.KeptHash[0] != 0 {
		t.Errorf("the page's hashes have changed to %x and %x", page.LastHash, page.KeptHash)
	}
}
