package scan

import "testing"

// Query statistics keep the texts of a plan, which must not keep the whole reply in memory.
func TestDecodedPlanIsCopied(t *testing.T) {
	reply := (&Result{Plan: PlanInfo{Indexes: "age", How: "index scan"}}).AppendPeer(nil)
	var r Result
	if err := r.DecodePeer(reply); err != nil {
		t.Fatal(err)
	}
	clear(reply)
	if r.Plan.Indexes != "age" || r.Plan.How != "index scan" {
		t.Errorf("the plan is a part of the reply: %q, %q", r.Plan.Indexes, r.Plan.How)
	}
}
