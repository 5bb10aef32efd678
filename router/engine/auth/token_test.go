package auth

import (
	"encoding/json"
	"testing"
)

func TestClaimAt(t *testing.T) {
	var claims map[string]any
	if err := json.Unmarshal([]byte(`{"sub":"a","realm":{"roles":"b"},"https://x.com/roles":"c","https://x.com/app":{"d.e":{"f":"d"}},"realm.x":"e"}`), &claims); err != nil {
		t.Fatal(err)
	}
	for path, want := range map[string]any{
		"sub": "a", "realm.roles": "b", "https://x.com/roles": "c", "https://x.com/app.d.e.f": "d", "realm.x": "e",
		"sub.x": nil, "realm.": nil, ".sub": nil, "roles": nil,
	} {
		if got := claimAt(claims, path); got != want {
			t.Errorf("%s is %v, want %v", path, got, want)
		}
	}
}
