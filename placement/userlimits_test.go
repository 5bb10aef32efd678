package placement

import (
	"testing"

	"github.com/impossibledb/idb/client/api"
)

func TestUserLimitsAreStored(t *testing.T) {
	limits := api.UserLimits{Rate: 100, Concurrent: 20, LiveQueries: 200, Roles: "member"}
	s := &State{Level: Level4}
	for _, step := range []struct{ change, want api.UserLimits }{{limits, limits}, {api.UserLimits{}, limits}, {api.UserLimits{Roles: "*"}, api.UserLimits{}}} {
		c, err := DecodeCommand(Command{SetSettings: &SetSettings{Settings: api.Settings{Limits: step.change}}}.Encode())
		if err != nil {
			t.Fatal(err)
		}
		s.setSettings(c.SetSettings)
		if s, err = decodeState(encodeState(s)); err != nil || s.Settings.Limits != step.want {
			t.Fatalf("after %+v the state has %+v, %v", step.change, s, err)
		}
		for _, record := range s.settingsPart("") {
			if r, err := decodeRevision(revision{record: record}); err != nil || r.Settings.Limits != step.want {
				t.Errorf("after %+v the revision has %+v, %v", step.change, r.Settings, err)
			}
		}
	}
}
