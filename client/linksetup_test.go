package client

import (
	"testing"

	"github.com/impossibledb/idb/client/api"
)

func TestSwitchoverRejectsAPartialStandby(t *testing.T) {
	for name, c := range map[string]struct {
		spec    LinkSpec
		partial bool
	}{
		"all":      {LinkSpec{Standby: true, All: true}, false},
		"named":    {LinkSpec{Standby: true, Collections: []api.LinkCollection{{Name: "posts"}}}, true},
		"filtered": {LinkSpec{Standby: true, All: true, Collections: []api.LinkCollection{{Name: "posts", Filter: []byte{1}}}}, true},
	} {
		link := &LinkInfo{Name: name, Spec: c.spec}
		if err := checkStandby(link, SwitchoverOptions{}); (err != nil) != c.partial {
			t.Errorf("%s: %v", name, err)
		}
		if err := checkStandby(link, SwitchoverOptions{IgnoreWarnings: true}); err != nil {
			t.Errorf("%s, with IgnoreWarnings: %v", name, err)
		}
	}
}
