package mongo

import (
	"testing"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
)

func TestRandomValidators(t *testing.T) {
	const always = `{"$expr":{"$lt":[{"$rand":{}},1]},"n":1}`
	s, addr := serve(t, Options{})
	k := dial(t, addr)
	k.steps(
		step{`{"create":"c","validator":` + always + `}`, failsWith(3040500)},
		step{`{"create":"c","validator":{"$or":[{"$sampleRate":0.5}]}}`, failsWith(3040500)},
		step{`{"create":"c","validator":{"a":"$rand","$expr":{"$literal":{"$rand":{}}}}}`, succeeds},
		step{`{"collMod":"c","validator":` + always + `}`, failsWith(3040500)},
	)

	// An earlier version has stored such a validator.
	body, err := doc.FromExtendedJSON([]byte(`{"validator":`+always+`}`), false)
	if err != nil {
		t.Fatal(err)
	}
	policy := api.PolicyChange{Kind: api.PolicySchema, Body: body}
	change := &api.AlterRequest{Name: "d.c", Action: api.AlterSetPolicy, Policy: policy}
	if _, e := s.o.Engine.SessionOf(t.Context()).Alter(t.Context(), change); e != nil {
		t.Fatal(e)
	}
	k.steps(
		step{`{"collMod":"c","validationLevel":"moderate"}`, succeeds},
		step{`{"insert":"c","documents":[{"n":1}]}`, `"n":1`},
		step{`{"insert":"c","documents":[{"n":2}]}`, `"code":121`},
	)
}
