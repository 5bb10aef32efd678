// Package login has a client's side of a login: it proves a password without telling it, and makes
// what a server checks it with (SCRAM-SHA-256, RFC 7677).
package login

import (
	"context"
	"crypto/rand"
	"fmt"
	"time"

	"github.com/xdg-go/scram"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/wire"
)

// Iterations make each guess of a stolen password cost so many hashes, and each login too.
const Iterations = 15_000

// Credentials make what a server keeps of a password.
func Credentials(user, password string) (api.Credentials, error) {
	c, err := scram.SHA256.NewClient(user, password, "")
	if err != nil {
		return api.Credentials{}, fmt.Errorf("name or password have characters that cannot be: %w", err)
	}
	salt := make([]byte, 16)
	_, _ = rand.Read(salt) // never fails
	stored, err := c.GetStoredCredentialsWithError(scram.KeyFactors{Salt: string(salt), Iters: Iterations})
	if err != nil {
		return api.Credentials{}, err
	}
	return api.Credentials{Salt: salt, Iterations: Iterations, StoredKey: stored.StoredKey, ServerKey: stored.ServerKey}, nil
}

// Do logs a connection in, which has said hello.
func Do(ctx context.Context, c *wire.Conn, user, password string) error {
	return prove(ctx, c, user, password, api.LoginRequest{})
}

// ForNode logs in a node, which acts for a user; empty: for itself. claims are of a provider's user.
func ForNode(ctx context.Context, c *wire.Conn, password, user string, claims api.Claims) error {
	return prove(ctx, c, api.NodeUser, password, api.LoginRequest{As: user, Claims: claims})
}

func prove(ctx context.Context, c *wire.Conn, user, password string, step api.LoginRequest) error {
	client, err := scram.SHA256.NewClient(user, password, "")
	if err != nil {
		return fmt.Errorf("name or password have characters that cannot be: %w", err)
	}
	talk := client.NewConversation()
	for answer := ""; ; {
		message, err := talk.Step(answer)
		if err != nil {
			return fmt.Errorf("the server does not know the password: %w", err)
		}
		if talk.Done() {
			return nil
		}
		var reply api.LoginReply
		step.Mechanism, step.Payload = api.LoginSCRAM, []byte(message)
		if err := c.Do(ctx, api.KindLogin, &step, &reply); err != nil {
			return err
		}
		answer = string(reply.Payload)
	}
}

// Token logs a connection in with an API key or a provider's token, and again with a new one before that
// ends, until the connection is closed.
func Token(ctx context.Context, c *wire.Conn, token func(context.Context) (string, error)) error {
	until, err := showToken(ctx, c, token)
	if err != nil {
		return err
	}
	go func() { // ends with the connection
		for until != 0 {
			left := time.Until(time.Unix(int64(until), 0))
			next := time.NewTimer(max(left-min(left/5, time.Minute), time.Second))
			select {
			case <-c.Done():
				next.Stop()
				return
			case <-next.C:
			}
			ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
			if again, err := showToken(ctx, c, token); err == nil {
				until = again
			} // else requests say soon that nobody is logged in
			cancel()
		}
	}()
	return nil
}

func showToken(ctx context.Context, c *wire.Conn, token func(context.Context) (string, error)) (until uint64, err error) {
	text, err := token(ctx)
	if err != nil {
		return 0, err
	}
	var reply api.LoginReply
	err = c.Do(ctx, api.KindLogin, &api.LoginRequest{Mechanism: api.LoginToken, Payload: []byte(text)}, &reply)
	return reply.Until, err
}
