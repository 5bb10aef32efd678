package dashboard

import (
	"context"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
)

// tokenLogins lists the API keys and the identity providers. Both are empty without the users permission.
func tokenLogins(ctx context.Context, db *client.DB, _ struct{}) (any, error) {
	reply, err := db.Access(ctx)
	if err != nil {
		return nil, err
	}
	return map[string]any{"keys": reply.Keys, "providers": reply.Providers}, nil
}

func revokeKey(ctx context.Context, db *client.DB, q struct{ Name string }) (any, error) {
	return nil, db.RevokeKey(ctx, q.Name)
}

// policies names the collections that have an access policy which the user may read.
func policies(ctx context.Context, db *client.DB, _ struct{}) (any, error) {
	all, err := db.Describe(ctx, api.DescribeRequest{Policies: true})
	names := []string{}
	for i := range all {
		if all[i].Policy(api.PolicyAccess) != nil {
			names = append(names, all[i].Collection.Name)
		}
	}
	return names, err
}
