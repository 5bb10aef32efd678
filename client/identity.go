package client

import (
	"context"
	"errors"
	"fmt"

	"github.com/impossibledb/idb/client/login"
	"github.com/impossibledb/idb/client/wire"
)

// Login changes the client's user. credentials is WithUser or WithToken. Requests in flight fail, and live
// queries continue with the new user's results. If the login fails, the client is logged out.
func (db *DB) Login(ctx context.Context, credentials Option) error {
	db.loginMu.Lock()
	defer db.loginMu.Unlock()
	logIn, err := loginOf(credentials)
	if err == nil {
		db.c.SetLogin(logIn)
		err = db.Ping(ctx)
	}
	if err != nil {
		db.c.SetLogin(nil)
	}
	return err
}

// Logout discards the client's password or token. A client certificate still applies.
func (db *DB) Logout() {
	db.loginMu.Lock()
	defer db.loginMu.Unlock()
	db.c.SetLogin(nil)
}

// AsUser connects another client with the same options, such as for the user of one HTTP request. credentials
// is WithUser or WithToken. The caller closes it.
func (db *DB) AsUser(ctx context.Context, credentials Option) (*DB, error) {
	logIn, err := loginOf(credentials)
	if err != nil {
		return nil, err
	}
	cfg := *db.config
	cfg.route.Login = logIn
	return cfg.dial(ctx)
}

type loginFunc = func(context.Context, *wire.Conn) error

func loginOf(credentials Option) (loginFunc, error) {
	var cfg config
	if credentials != nil {
		credentials(&cfg)
	}
	if cfg.user == "" && cfg.token == nil {
		return nil, errors.New("client: a login needs WithUser or WithToken")
	}
	return cfg.login()
}

// login returns the login of each connection, or nil if there are no credentials.
func (cfg config) login() (loginFunc, error) {
	switch {
	case cfg.node != nil:
		return cfg.node, nil
	case cfg.tokenInURL && cfg.user != "":
		return nil, errors.New("client: log in with either a user or a token")
	case cfg.token != nil:
		return func(ctx context.Context, c *wire.Conn) error { return login.Token(ctx, c, cfg.token) }, nil
	case cfg.user == "":
		return nil, nil
	case cfg.password == nil:
		return nil, fmt.Errorf("client: user %s has no password (set password_file, or use WithUser)", cfg.user)
	}
	password, err := cfg.password()
	if err != nil {
		return nil, err
	}
	return func(ctx context.Context, c *wire.Conn) error { return login.Do(ctx, c, cfg.user, password) }, nil
}
