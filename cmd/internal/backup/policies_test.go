package backup

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/router/definition"
	"github.com/impossibledb/idb/router/feature"
)

type rejectsFirstPolicy struct {
	Target
	tried []string
}

func (x *rejectsFirstPolicy) SetPolicy(_ context.Context, collection string, _ api.Policy) error {
	if x.tried = append(x.tried, collection); len(x.tried) == 1 {
		return errors.New("its target is missing")
	}
	return nil
}

func TestRestoreContinuesAfterRejectedPolicy(t *testing.T) {
	to := new(rejectsFirstPolicy)
	parts := []part{
		{Collection: Collection{Name: "orders", Policies: []api.Policy{{Kind: api.PolicyReferences, Body: []byte{0x80}}}}},
		{Collection: Collection{Name: "users", Policies: []api.Policy{{Kind: api.PolicySchema, Body: []byte{0x80}}}}},
	}
	for i := range parts {
		parts[i].plan = feature.CopyRules().Plan(nil, parts[i].descriptor(false), definition.Restore)
	}
	err := (&restoring{to: to}).finish(t.Context(), parts)
	if err == nil || !strings.HasPrefix(err.Error(), "orders: ") || !slices.Equal(to.tried, []string{"orders", "users"}) {
		t.Errorf("%v, after the policies of %v", err, to.tried)
	}
}

// An access policy comes before the documents, so without it none is restored.
func TestRestoreSetsAccessPolicyFirst(t *testing.T) {
	r := &restoring{to: &rejectsFirstPolicy{Target: newTarget()}, out: new(Restored)}
	err := r.collection(t.Context(), &part{Collection: Collection{Name: "users", Policies: []api.Policy{{Kind: api.PolicyAccess, Body: []byte{0x80}}}}})
	if err == nil || r.out.Collections > 0 {
		t.Errorf("%v, after %d collections", err, r.out.Collections)
	}
}
