package mongo

import (
	"crypto/md5"
	"crypto/rand"
	"encoding/hex"
	"slices"
	"strings"

	"github.com/xdg-go/scram"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/login"
	"github.com/impossibledb/idb/placement"
)

// loginSHA1 is the only mechanism of the oldest drivers, and the default of some others. Its password is the MD5
// digest of "USER:mongo:PASSWORD".
const loginSHA1 = "SCRAM-SHA-1"

var errSHA1Off = "the authentication mechanism " + loginSHA1 + " is off (use " + api.LoginSCRAM + ", or set mongo-scram-sha1 to on)"

// mechanisms returns those that the server allows for passwords.
func (s *Server) mechanisms() []string {
	if s.o.SCRAMSHA1 {
		return []string{loginSHA1, api.LoginSCRAM}
	}
	return []string{api.LoginSCRAM}
}

// mechanismsOf returns those for which a user has a password.
func mechanismsOf(sha1 *api.SHA1Credentials) []string {
	switch {
	case sha1 == nil:
		return []string{api.LoginSCRAM}
	case sha1.Only:
		return []string{loginSHA1}
	}
	return []string{loginSHA1, api.LoginSCRAM}
}

// offeredMechanisms returns those from which a driver chooses for "DATABASE.USER". An unknown user looks like one
// without SCRAM-SHA-1.
func (s *Server) offeredMechanisms(user string) []string {
	if !s.o.SCRAMSHA1 || s.o.Logins == nil {
		return mechanismsOf(nil)
	}
	db, name, _ := strings.Cut(user, ".")
	return mechanismsOf(s.o.Logins.SHA1Of(name, accountName(db, name)))
}

// wantedMechanisms returns those of createUser or updateUser.
func (c accessCall) wantedMechanisms() (names []string, err error) {
	for it := c.get("mechanisms").Iter(); it.Next(); {
		name, _ := it.Value().Str()
		switch {
		case slices.Contains(c.s.mechanisms(), name):
			names = append(names, name)
		case name == loginSHA1:
			return nil, refuse(codeBadValue, "%s", errSHA1Off)
		default:
			return nil, refuse(codeBadValue, "unsupported authentication mechanism %s (use %s)", shown(it.Value()), api.LoginSCRAM)
		}
	}
	switch {
	case names != nil:
		return names, nil
	case c.db == "$external" || c.level() < placement.Level5:
		return mechanismsOf(nil), nil
	}
	return c.s.mechanisms(), nil
}

// credentials returns those of the command's password; none if it has no password.
func (c accessCall) credentials() (none api.Credentials, err error) {
	mechanisms, err := c.wantedMechanisms()
	if err != nil {
		return none, err
	}
	password, digested := c.text("pwd"), c.has("digestPassword") && !c.flag("digestPassword")
	hasSHA256 := slices.Contains(mechanisms, api.LoginSCRAM)
	switch {
	case digested && hasSHA256:
		return none, refuse(codeBadValue, "Use of SCRAM-SHA-256 requires undigested passwords")
	case c.db == "$external" && c.has("pwd"):
		return none, refuse(codeBadValue, "Cannot set the password for users defined on the '$external' database")
	case c.db == "$external" && c.of == "createUser": // it logs in with a certificate
		password = rand.Text()
	case !c.has("pwd") && c.of == "updateUser" && c.has("mechanisms") && !slices.Equal(c.storedMechanisms(c.userName()), sorted(mechanisms)):
		return none, refuse(codeBadValue, "updateUser: other mechanisms need the password in 'pwd'")
	case !c.has("pwd") && c.of == "updateUser":
		return none, nil
	case password == "":
		return none, refuse(codeBadValue, "Must provide a 'pwd' field that is not empty")
	}
	digest := password
	if !digested {
		sum := md5.Sum([]byte(c.text(c.of) + ":mongo:" + password))
		digest = hex.EncodeToString(sum[:])
	}
	if !hasSHA256 {
		password = rand.Text()
	}
	credentials, err := login.Credentials("user", password) // they do not depend on the name
	if err != nil {
		return none, refuse(codeBadValue, "the password has a character that SASLprep prohibits")
	}
	if slices.Contains(mechanisms, loginSHA1) {
		err = addSHA1(&credentials, digest, !hasSHA256)
	}
	return credentials, err
}

// storedMechanisms is mechanismsOf for a user's name in idb.
func (c *call) storedMechanisms(user string) []string {
	if u, ok := c.s.o.Engine.Opts.Placement.View().User(user); ok {
		return mechanismsOf(u.Credentials.SHA1)
	}
	return mechanismsOf(nil)
}

func addSHA1(to *api.Credentials, digest string, only bool) error {
	client, err := scram.SHA1.NewClientUnprepped("user", digest, "")
	if err != nil {
		return err
	}
	keys, err := client.GetStoredCredentialsWithError(scram.KeyFactors{Salt: string(to.Salt), Iters: int(to.Iterations)})
	to.SHA1 = &api.SHA1Credentials{StoredKey: keys.StoredKey, ServerKey: keys.ServerKey, Only: only}
	return err
}

// sorted returns names in order, each once.
func sorted(names []string) []string { return slices.Compact(slices.Sorted(slices.Values(names))) }
