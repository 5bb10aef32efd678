package mongo

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/certs"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/client/doc/bson"
	"github.com/impossibledb/idb/router/engine/auth"
)

func init() {
	register("saslStart", command{
		fields: shapes{"saslStart": anything, "mechanism": text | required, "payload": anything | required, "autoAuthorize": anything, "options": object},
		run:    runSaslStart,
	})
	register("saslContinue", command{
		fields: shapes{"saslContinue": anything, "conversationId": anything, "payload": anything | required},
		run:    runSaslContinue,
	})
	register("authenticate", command{fields: shapes{"authenticate": anything, "mechanism": text | required, "user": anything}, run: runAuthenticate})
	register("logout", command{fields: shapes{"logout": anything}, run: func(_ context.Context, c *call, _ *reply) error {
		c.conn.login, c.conn.who = nil, auth.Identity{}
		return nil
	}})
}

// runAuthenticate logs in whom the connection's certificate names (MONGODB-X509).
func runAuthenticate(_ context.Context, c *call, r *reply) error {
	who, _ := certs.Of(c.conn.nc)
	if mechanism, _ := c.get("mechanism").Str(); mechanism != "MONGODB-X509" || who.Client == "" || c.s.o.Logins == nil || !c.s.o.Logins.Certificate(who.Client, c.conn.at, "mongodb") {
		return refuse(codeAuthentication, "Authentication failed.")
	}
	c.conn.who = auth.Identity{User: who.Client}
	r.string("dbname", "$external")
	r.string("user", who.Client)
	return nil
}

func runSaslStart(ctx context.Context, c *call, r *reply) error {
	if c.s.o.Logins == nil {
		return refuse(codeAuthentication, "this server has no users")
	}
	c.conn.awaitsToken = false
	begin := c.s.o.Logins.Begin
	switch mechanism, _ := c.get("mechanism").Str(); mechanism {
	case api.LoginSCRAM:
	case loginSHA1:
		if !c.s.o.SCRAMSHA1 {
			return refuse(codeAuthentication, "%s", errSHA1Off)
		}
		begin = c.s.o.Logins.BeginSHA1
	case loginOIDC:
		return c.tokenStep(ctx, r)
	default:
		return refuse(codeAuthentication, "unsupported authentication mechanism %s (use %s or %s)", mechanism, api.LoginSCRAM, loginOIDC)
	}
	login, err := begin(c.conn.nc.RemoteAddr().String())
	if err != nil {
		return err
	}
	login.Protocol, login.Qualify = "mongodb", func(name string) string { return accountName(c.db, name) }
	// A script logs in as soon as it has created a user, perhaps at another node. Without a quorum the old view decides.
	quick, cancel := context.WithTimeout(ctx, c.s.o.Engine.Opts.RoundTrip.Extend(250*time.Millisecond, 2))
	defer cancel()
	_, _ = c.s.o.Engine.Opts.Placement.Refresh(quick)
	c.conn.login, c.conn.proved = login, false
	return c.saslStep(ctx, r)
}

// loginOIDC is how drivers log in with a token. They send {jwt: TOKEN} in BSON, either at once or after they
// have asked for the provider with {} or {n: USER}.
const loginOIDC = "MONGODB-OIDC"

func (c *call) tokenStep(ctx context.Context, r *reply) error {
	var message struct {
		JWT  string `idb:"jwt"`
		User string `idb:"n"`
	}
	asked := c.conn.awaitsToken
	c.conn.login, c.conn.awaitsToken = nil, false
	if raw, err := bson.Read(c.payload()); err != nil || raw.Decode(&message) != nil || asked && message.JWT == "" {
		return refuse(codeAuthentication, "the payload of %s must be a BSON document with the token as jwt", loginOIDC)
	}
	if message.JWT == "" {
		return c.providerStep(r, message.User)
	}
	who, err := c.s.o.Logins.Token(ctx, message.JWT, c.conn.nc.RemoteAddr().String(), "mongodb")
	if err != nil {
		return refuse(codeAuthentication, "Authentication failed.")
	}
	c.conn.who = *who
	r.int32("conversationId", 1)
	r.bool("done", true)
	r.binary("payload", nil)
	return nil
}

// providerStep tells a driver where a person gets a token. A user name of PROVIDER or PROVIDER:USER selects one
// of several providers.
func (c *call) providerStep(r *reply, user string) error {
	all := c.s.o.Logins.Providers()
	name, _, _ := strings.Cut(user, ":")
	i := slices.IndexFunc(all, func(p api.Provider) bool { return p.Name == name || len(all) == 1 })
	if i < 0 {
		return refuse(codeAuthentication, "%d providers have a client ID (use a provider's name as the user name, or set one with idb provider set --client-id)", len(all))
	}
	raw, err := doc.Marshal(map[string]any{"issuer": all[i].Issuer, "clientId": all[i].ClientID, "requestScopes": append([]string{}, all[i].Scopes...)})
	if err != nil {
		return err
	}
	payload, err := bson.Append(nil, raw, bson.Options{})
	if err != nil {
		return err
	}
	c.conn.awaitsToken = true
	r.int32("conversationId", 1)
	r.bool("done", false)
	r.binary("payload", payload)
	return nil
}

// payload is the client's message.
func (c *call) payload() (message []byte) {
	switch payload := c.get("payload"); payload.Kind() {
	case doc.KindBytes, doc.KindBinary:
		_, message, _ = payload.Binary()
	case doc.KindString:
		s, _ := payload.Str()
		message = []byte(s)
	}
	return message
}

func runSaslContinue(ctx context.Context, c *call, r *reply) error {
	if c.conn.awaitsToken {
		return c.tokenStep(ctx, r)
	}
	if c.conn.login == nil {
		return refuse(codeAuthentication, "no SASL conversation is in progress")
	}
	return c.saslStep(ctx, r)
}

// saslStep takes the client's message. After the server's last one, drivers send another that says nothing: it
// is empty, or from the Java driver 3.x a copy of the server's.
func (c *call) saslStep(ctx context.Context, r *reply) error {
	login, done := c.conn.login, c.conn.proved
	answer := ""
	if !done {
		next, last, err := login.Step(ctx, string(c.payload()))
		if err != nil || last && login.Who().User == api.NodeUser {
			c.conn.login = nil
			return refuse(codeAuthentication, "Authentication failed.")
		}
		if last {
			c.conn.who = login.Who()
		}
		answer, c.conn.proved = next, last
	}
	r.int32("conversationId", 1)
	r.bool("done", done)
	r.binary("payload", []byte(answer))
	if done {
		c.conn.login = nil
	}
	return nil
}
