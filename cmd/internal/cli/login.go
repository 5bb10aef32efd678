package cli

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"net/url"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v2"
	"golang.org/x/oauth2"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/cmd/internal/exit"
	"github.com/impossibledb/idb/router/engine/auth"
)

func (a *app) loginCommands() []*cli.Command {
	return []*cli.Command{
		{
			Name: "login", ArgsUsage: "[PROVIDER]",
			Usage: "log in to a cluster with single sign-on",
			Description: `Prints a URL and a code, and waits until you have confirmed the login in a browser (the
OAuth device flow). PROVIDER is needed only if the cluster has several.

Later commands for the same cluster use the token and refresh it, unless IDB_USER or
IDB_TOKEN_FILE is set. It is stored under ~/.local/state/idb/logins, or XDG_STATE_HOME.

Examples:
  idb login corp --addr db1.example.com:7400`,
			Flags:  clientFlags(),
			Action: a.logIn,
		},
		{
			Name:  "logout",
			Usage: "end the login of idb login",
			Description: `Deletes the stored tokens for a cluster, and asks the provider to revoke the refresh token.

Examples:
  idb logout`,
			Flags:  clientFlags(),
			Action: a.logOut,
		},
	}
}

func (a *app) logIn(c *cli.Context) error {
	limit, err := a.timeout(c, defaultTimeout)
	if err != nil {
		return err
	}
	addr := a.addr(c)
	s := &storedLogin{}
	var usable bool
	if s.Addresses, s.Trust, usable = a.endpoints(addr); !usable || a.stateDir() == "" {
		return exit.Usagef("idb login needs a home directory, and no other credentials (unset IDB_USER and IDB_TOKEN_FILE, and use an address without them)")
	}
	ctx, cancel := context.WithTimeout(c.Context, limit)
	defer cancel()
	cluster, providers, err := client.LoginProviders(ctx, addr, a.transport(addr)...)
	if err != nil {
		return err
	}
	if s.Provider, err = chooseProvider(providers, c.Args().First()); err != nil {
		return err
	}
	s.Cluster, s.path = cluster, a.loginPath(cluster)
	if err := a.deviceFlow(c.Context, s); err != nil {
		return api.Refuse(api.CodeNotLoggedIn, "login at %s failed: %v", s.Provider.Name, err)
	}
	ctx, cancel = context.WithTimeout(c.Context, limit)
	defer cancel()
	token := client.WithToken(func(context.Context) (string, error) { return s.Token, nil })
	db, err := client.Dial(ctx, addr, append(a.transport(addr), client.WithCluster(cluster), token)...)
	if err != nil {
		return err
	}
	defer db.Close()
	topology, err := db.Topology(ctx)
	if err != nil {
		return err
	}
	for _, n := range topology.Nodes {
		s.Addresses = append(s.Addresses, n.ClientAddr)
	}
	if err := s.save(); err != nil {
		return exit.Refusedf("cannot store the login: %w", err)
	}
	a.say("logged in to cluster %s", cluster)
	return nil
}

func chooseProvider(all []api.Provider, name string) (api.Provider, error) {
	var names []string
	for _, p := range all {
		if p.Name == name || name == "" && len(all) == 1 {
			return p, nil
		}
		names = append(names, p.Name)
	}
	if len(all) == 0 {
		return api.Provider{}, exit.With(exit.NotFound, errors.New("the cluster has no provider with a client ID (idb provider set --client-id)"))
	}
	return api.Provider{}, exit.Usagef("idb login: name one of the cluster's providers: %s", strings.Join(names, ", "))
}

// deviceFlow gets the first tokens of a login (RFC 8628).
func (a *app) deviceFlow(ctx context.Context, s *storedLogin) error {
	discovery, err := auth.Discover(ctx, s.Provider.Issuer)
	if err != nil {
		return err
	}
	if discovery.Device == "" {
		return errors.New("the provider does not support the device flow")
	}
	s.Discovery = *discovery
	config := discovery.Client(&s.Provider)
	const refresh = "offline_access"
	if slices.Contains(discovery.Scopes, refresh) && !slices.Contains(config.Scopes, refresh) {
		config.Scopes = append(config.Scopes, refresh)
	}
	ctx = withProviderTimeout(ctx)
	// Keycloak requires PKCE in every flow of a client that has it. Providers that do not know it ignore the parameters.
	verifier := oauth2.GenerateVerifier()
	device, err := config.DeviceAuth(ctx, oauth2.S256ChallengeOption(verifier))
	if err != nil {
		return err
	}
	a.say("to log in, open %q and confirm the code %q", cmp.Or(device.VerificationURIComplete, device.VerificationURI), device.UserCode)
	tokens, err := config.DeviceAccessToken(ctx, device, oauth2.VerifierOption(verifier))
	if errors.Is(err, context.DeadlineExceeded) && time.Now().After(device.Expiry) {
		return errors.New("the code has expired (run idb login again)")
	} else if err != nil {
		return err
	}
	return s.take(tokens)
}

func (a *app) logOut(c *cli.Context) error {
	hosts, _, _ := a.endpoints(a.addr(c))
	logins := a.loginsAt(hosts)
	if len(logins) == 0 {
		a.say("not logged in to %s", a.addr(c))
	}
	for _, s := range logins {
		if err := os.Remove(s.path); err != nil {
			return exit.Refusedf("cannot delete the login: %w", err)
		}
		if err := s.revoke(); err != nil {
			a.say("provider %s did not revoke the refresh token: %v", s.Provider.Name, err)
		}
		a.say("logged out of cluster %s", s.Cluster)
	}
	return nil
}

// revoke makes copies of the refresh token useless, if the provider supports that (RFC 7009).
func (s *storedLogin) revoke() error {
	if s.RefreshToken == "" || s.Discovery.Revocation == "" {
		return nil
	}
	response, err := providerClient.PostForm(s.Discovery.Revocation, url.Values{"client_id": {s.Provider.ClientID}, "token": {s.RefreshToken}})
	if err != nil {
		return err
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		return errors.New(response.Status)
	}
	return nil
}
