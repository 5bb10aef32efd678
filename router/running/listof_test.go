package running

import "testing"

func TestListOfOneUser(t *testing.T) {
	s := New("n1")
	for _, user := range []string{"ada", "bob", ""} {
		s.Begin(Info{User: user, Collection: user, Shape: func() string { return "{}" }}, func() {})
	}
	got := s.ListOf("ada")
	if len(got) != 1 || got[0].Collection != "ada" {
		t.Errorf("the queries of ada: %+v", got)
	}
}
