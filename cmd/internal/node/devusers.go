package node

import (
	"context"
	"fmt"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/cmd/internal/devlogin"
)

const (
	// devProvider begins the names of test users, as in dev:ada.
	devProvider = "dev"
	// devLoginOffset is the distance of the login page's port from DevConfig.Port.
	devLoginOffset = 4
)

// admitTestUsers turns authentication on, and registers the login server as a provider whose users have a role.
func (d *Dev) admitTestUsers(ctx context.Context, role string) error {
	view := d.nodes[0].places.View()
	if p, exists := view.Provider(devProvider); exists && p.Audience != devlogin.Audience {
		return fmt.Errorf("test users need the provider name %s, which %s has (remove it with idb provider drop)", devProvider, p.Issuer)
	}
	db, err := d.nodes[0].own.get(ctx)
	if err != nil {
		return err
	}
	// The role comes first, so that an invalid name changes nothing.
	if _, exists := view.Role(role); !exists {
		if err := db.SetRole(ctx, client.Role{Name: role}); err != nil {
			return err
		}
	}
	if err := d.makeAdmin(ctx, d.dir); err != nil {
		return err
	}
	// A client from before the first user is not logged in.
	db, err = d.nodes[0].own.get(ctx)
	if err != nil {
		return err
	}
	return db.SetProvider(ctx, api.Provider{
		Name:     devProvider,
		Issuer:   d.login.Issuer,
		Audience: devlogin.Audience,
		Roles:    []api.GroupRole{{Group: "*", Role: role}},
	})
}

// LoginURL is the login page of test users. It is empty without DevConfig.TestUserRole.
func (d *Dev) LoginURL() string {
	if d.login == nil {
		return ""
	}
	return d.login.Issuer + "/login"
}
