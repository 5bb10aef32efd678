package auth

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/xdg-go/scram"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/audit"
	"github.com/impossibledb/idb/client/login"
	"github.com/impossibledb/idb/client/wire"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
)

var delayedLogins = map[string]*api.LoginRequest{
	"password": {Mechanism: api.LoginSCRAM, Payload: []byte("n,,n=ada,r=nonce")},
	"token":    {Mechanism: api.LoginToken, Payload: []byte("malformed")},
}

// afterFailures returns a connection from an address whose logins have the longest delay.
func afterFailures() (*Authorizer, *Principal) {
	logins := NewLogins(func() *placement.View { return &placement.View{State: &placement.State{}} })
	for range 20 {
		logins.noteFailure("ada@127.0.0.1")
		logins.noteFailure("token@127.0.0.1")
	}
	return &Authorizer{Router: &router.Router{}, logins: logins}, NewPrincipal(&wire.ConnInfo{Remote: "127.0.0.1:1"}, "")
}

// The server's watchdog reads the identity of every connection, and new connections wait for the watchdog.
func TestDelayedLoginDoesNotLockTheIdentity(t *testing.T) {
	for name, req := range delayedLogins {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r, caller := afterFailures()
				began := time.Now()
				done := make(chan struct{})
				go func() {
					defer close(done)
					_, _ = r.Login(t.Context(), caller, req)
				}()
				synctest.Wait()
				if caller.mu.TryLock() {
					caller.mu.Unlock()
				} else {
					t.Error("the identity is locked during the delay")
				}
				<-done
				if took := time.Since(began); took != maxLoginDelay {
					t.Errorf("the login took %v, want %v", took, maxLoginDelay)
				}
			})
		})
	}
}

func TestLoginsOfAConnectionRunOneAtATime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, caller := afterFailures()
		req := delayedLogins["token"]
		began := time.Now()
		go func() { _, _ = r.Login(t.Context(), caller, req) }()
		synctest.Wait()

		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if _, e := r.Login(ctx, caller, req); e == nil || time.Since(began) != time.Second {
			t.Errorf("a login with a timeout of 1s ended after %v with %v", time.Since(began), e)
		}
		if _, e := r.Login(t.Context(), caller, req); e == nil || time.Since(began) != 2*maxLoginDelay {
			t.Errorf("two logins ended after %v with %v, want an error after %v", time.Since(began), e, 2*maxLoginDelay)
		}
	})
}

// A client gives up an attempt after two seconds. If each attempt began the delay anew, it could never log in.
func TestDelayCountsFromTheLastFailure(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, caller := afterFailures()
		failed := time.Now()
		for range 10 {
			ctx, cancel := context.WithTimeout(t.Context(), 3*time.Second)
			_, e := r.Login(ctx, caller, delayedLogins["password"])
			cancel()
			if e == nil {
				break
			}
		}
		if took := time.Since(failed); took != maxLoginDelay {
			t.Errorf("the attempts ended after %v, want %v", took, maxLoginDelay)
		}
	})
}

func TestEachGuessWaitsForTheWholeDelay(t *testing.T) {
	guesses := map[string]func(context.Context, *Logins) (*Identity, error){
		"password": func(ctx context.Context, l *Logins) (*Identity, error) {
			return l.Password(ctx, "ada", "wrong", "127.0.0.1:1")
		},
		"token": func(ctx context.Context, l *Logins) (*Identity, error) {
			return l.Token(ctx, "malformed", "127.0.0.1:1", "idb")
		},
	}
	for name, guess := range guesses {
		synctest.Test(t, func(t *testing.T) {
			r, _ := afterFailures()
			for i := range 3 {
				began := time.Now()
				if _, err := guess(t.Context(), r.logins); err == nil || time.Since(began) != maxLoginDelay {
					t.Errorf("%s %d ended after %v with %v, want an error after %v", name, i, time.Since(began), err, maxLoginDelay)
				}
			}
		})
	}
}

func TestPasswordReplacedDuringALogin(t *testing.T) {
	var view *placement.View
	setPassword := func(password string) {
		credentials, err := login.Credentials("ada", password)
		if err != nil {
			t.Fatal(err)
		}
		view = &placement.View{State: &placement.State{Users: []placement.User{{User: api.User{Name: "ada"}, Credentials: credentials}}}}
	}
	for _, replaced := range []bool{false, true} {
		setPassword("old")
		logins := NewLogins(func() *placement.View { return view })
		var recorded audit.Record
		logins.record = func(r audit.Record) { recorded = r }
		server, _ := logins.Begin("127.0.0.1:1")
		user, _ := scram.SHA256.NewClient("ada", "old", "")
		client := user.NewConversation()
		first, _ := client.Step("")
		challenge, _, _ := server.Step(t.Context(), first)
		if replaced {
			setPassword("new")
		}
		proof, _ := client.Step(challenge)
		_, done, err := server.Step(t.Context(), proof)
		if done == replaced || (recorded.Code == api.CodeNotLoggedIn) != replaced {
			t.Errorf("replaced: %t; logged in: %t (%v), recorded: %+v", replaced, done, err, recorded)
		}
	}
}
