package history

import "testing"

func anomalyNames(v Verdict) (names string) {
	for _, a := range v.Anomalies {
		names += a.Name
	}
	return names
}

func TestLinkedCounters(t *testing.T) {
	var h Linked
	for i, outcome := range []Outcome{Done, Unknown, Refused} {
		h.Incremented("c", i, outcome)
	}
	for final, want := range map[int64]string{
		1: "", 1 + 4: "", 4: "lost increment", 2: "repeated increment", 1 + 8: "repeated increment", 1 + 16: "repeated increment",
	} {
		if got := anomalyNames(h.JudgeCounters(map[string]int64{"c": final})); got != want {
			t.Errorf("%d: got %q, want %q", final, got, want)
		}
	}
}

func TestLinkedWrites(t *testing.T) {
	var h Linked
	h.Wrote(LinkedWrite{Value: "overwritten", Outcome: Done})
	h.Wrote(LinkedWrite{Value: "deleted", Replaced: []string{"overwritten"}, Outcome: Done})
	h.Wrote(LinkedWrite{Replaced: []string{"deleted"}, Outcome: Done})
	h.Wrote(LinkedWrite{Value: "kept", Outcome: Done})
	h.Wrote(LinkedWrite{Value: "rejected", Replaced: []string{"kept"}, Outcome: Refused})
	type values = map[string]bool
	for _, c := range []struct {
		final, losers values
		want          string
	}{
		{values{"kept": true}, nil, ""},
		{nil, values{"kept": true}, ""},
		{nil, nil, "lost write"},
		{values{"kept": true, "deleted": true}, nil, "resurrected document"},
		{values{"kept": true, "rejected": true}, nil, "rejected write applied"},
	} {
		if got := anomalyNames(h.JudgeWrites(c.final, c.losers)); got != c.want {
			t.Errorf("%+v: got %q", c, got)
		}
	}
}
