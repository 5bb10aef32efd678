package cli

import (
	"crypto/ed25519"
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-jose/go-jose/v4"
	"golang.org/x/oauth2"

	"github.com/impossibledb/idb/cmd/internal/exit"
)

// deviceProvider confirms every device login at once, and requires PKCE. Its first token is about to expire.
// scripts/sso has a real provider.
func deviceProvider(t *testing.T) (issuer string, refreshes, revocations *atomic.Int32) {
	public, private, _ := ed25519.GenerateKey(nil)
	signer, _ := jose.NewSigner(jose.SigningKey{Algorithm: jose.EdDSA, Key: private}, nil)
	refreshes, revocations = new(atomic.Int32), new(atomic.Int32)
	var challenge atomic.Value
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		self := "http://" + r.Host
		var page any = map[string]string{"issuer": self, "jwks_uri": self + "/keys", "device_authorization_endpoint": self + "/device", "token_endpoint": self + "/token", "revocation_endpoint": self + "/revoke"}
		switch r.URL.Path {
		case "/keys":
			page = jose.JSONWebKeySet{Keys: []jose.JSONWebKey{{Key: public}}}
		case "/device":
			challenge.Store(r.FormValue("code_challenge_method") + " " + r.FormValue("code_challenge"))
			page = map[string]any{"device_code": "d", "user_code": "WXYZ", "verification_uri": self + "/confirm", "interval": 1}
		case "/revoke":
			revocations.Add(1)
		case "/token":
			lifetime := refreshMargin
			if r.FormValue("refresh_token") == "r" {
				refreshes.Add(1)
				lifetime = time.Hour
			} else if challenge.Load() != "S256 "+oauth2.S256ChallengeFromVerifier(r.FormValue("code_verifier")) {
				http.Error(w, "PKCE verification failed", http.StatusBadRequest)
				return
			}
			claims, _ := json.Marshal(map[string]any{"iss": self, "aud": "idb", "sub": "ada", "exp": time.Now().Add(lifetime).Unix()})
			signed, _ := signer.Sign(claims)
			token, _ := signed.CompactSerialize()
			page = map[string]string{"access_token": "opaque", "id_token": token, "refresh_token": "r"}
		}
		w.Header().Set("Content-Type", "application/json")
		_ = json.NewEncoder(w).Encode(page)
	}))
	t.Cleanup(server.Close)
	return server.URL, refreshes, revocations
}

func TestLoginAndRevocation(t *testing.T) {
	t.Parallel()
	_, addr := devCluster(t)
	home := t.TempDir()
	password := filepath.Join(home, "password")
	if err := os.WriteFile(password, []byte("p"), 0o600); err != nil {
		t.Fatal(err)
	}
	person := []string{"HOME=" + home, "IDB_ADDR=" + addr}
	admin := append([]string{"IDB_USER=admin", "IDB_PASSWORD_FILE=" + password}, person...)
	run := func(env []string, command string, wantCode int, want string) string {
		t.Helper()
		code, out, errOut := runCLI(t, "", env, strings.Fields(command)...)
		if code != wantCode || !strings.Contains(out+errOut, want) {
			t.Fatalf("%s: exit %d, %s%s; want %d, %s", command, code, out, errOut, wantCode, want)
		}
		return strings.TrimSpace(errOut)
	}
	issuer, refreshes, revocations := deviceProvider(t)
	run(person, "user create admin --role admin --password-file "+password, exit.OK, "")
	run(person, "login", exit.NotFound, "--client-id")
	run(admin, "provider set corp --issuer "+issuer+" --audience idb --client-id idb --role *=reader", exit.OK, "")
	run(person, "login other", exit.Usage, "corp")
	run(person, "login", exit.OK, "WXYZ")
	run(person, "user list", exit.OK, "corp:ada")
	run(person, "user list", exit.OK, "corp:ada")
	run(admin, "user list", exit.OK, "admin")
	a := &app{Process: Process{Environ: person}}
	s := a.storedLogins(addr)[0]
	if info, err := os.Stat(s.path); err != nil || info.Mode().Perm() != 0o600 || refreshes.Load() != 1 {
		t.Errorf("%v, %v after %d refreshes", info, err, refreshes.Load())
	}

	for _, other := range []string{"127.0.0.1:1", addr + ",127.0.0.1:1", "idb://" + addr + "/?tls_ca=" + password, "idb://bob@" + addr} {
		if len(a.storedLogins(other)) > 0 {
			t.Errorf("the token would be sent to %s", other)
		}
	}
	s.Cluster = "one that was at this address before"
	if err := s.save(); err != nil {
		t.Fatal(err)
	}
	run(person, "user list", exit.Refused, "authentication required")
	run(admin, "logout", exit.OK, "logged out")
	run(person, "logout", exit.OK, "not logged in")
	if revocations.Load() != 1 {
		t.Errorf("%d revocations", revocations.Load())
	}

	words := strings.Fields(run(nil, "cert cluster n1 --client bob --dir "+home, exit.OK, "serial number"))
	run(admin, "cert revoke "+filepath.Join(home, "bob.pem"), exit.OK, words[len(words)-1])
	run(admin, "cert revoke --serial 00:AB:CD", exit.OK, "")
	run(admin, "cert revoked -o json", exit.OK, `{"client":"bob","serial":"`+words[len(words)-1])
	run(admin, "cert revoked", exit.OK, "abcd")
	for _, wrong := range []string{"", "--serial xyz", filepath.Join(home, "n1.pem"), filepath.Join(home, "ca.pem"), filepath.Join(home, "bob.key")} {
		run(admin, "cert revoke "+wrong, exit.Usage, "")
	}
}
