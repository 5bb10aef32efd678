package node

import (
	"context"
	"crypto/rand"
	"errors"
	"io/fs"
	"net/url"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/impossibledb/idb/client/certs"
)

// A secure dev cluster encrypts its connections and has a user admin. What clients need for that lies
// in its directory:
//
//	DIR/certs/ca.pem      the authority; beside it are its key, and the nodes' certificates
//	DIR/admin.password

const (
	devCerts    = "certs"
	devPassword = "admin.password"
	devAdmin    = "admin"
	devValid    = 365 * 24 * time.Hour
)

// devFiles are the certificate files of the nodes, by their numbers. Those of nodes are made anew at each start.
func devFiles(dir string, nodes int) (all []certs.Files, err error) {
	in := filepath.Join(dir, devCerts)
	ca := filepath.Join(in, "ca")
	if err := os.MkdirAll(in, 0o700); err != nil {
		return nil, err
	}
	var authority certs.Pair
	authority.Cert, err = os.ReadFile(ca + ".pem")
	if err == nil {
		authority.Key, err = os.ReadFile(ca + ".key")
	} else if errors.Is(err, fs.ErrNotExist) {
		if authority, err = certs.NewAuthority(10 * devValid); err == nil {
			err = authority.Save(ca)
		}
	}
	if err != nil {
		return nil, err
	}
	for i := range nodes {
		name := "n" + strconv.Itoa(i+1)
		pair, err := authority.NewNode(name, []string{"localhost", "127.0.0.1", "::1"}, devValid)
		if err == nil {
			err = pair.Save(filepath.Join(in, name))
		}
		if err != nil {
			return nil, err
		}
		all = append(all, certs.Files{CA: ca + ".pem", Cert: filepath.Join(in, name+".pem"), Key: filepath.Join(in, name+".key")})
	}
	return all, nil
}

// makeAdmin makes the first user, if there is none.
func (d *Dev) makeAdmin(ctx context.Context, dir string) error {
	if len(d.nodes[0].places.View().Users) > 0 {
		return nil
	}
	password := rand.Text()
	if err := os.WriteFile(filepath.Join(dir, devPassword), []byte(password+"\n"), 0o600); err != nil {
		return err
	}
	db, err := d.nodes[0].own.get(ctx)
	if err != nil {
		return err
	}
	return db.CreateUser(ctx, devAdmin, password, "admin")
}

// URL is where clients connect, with all that they need for it.
func (d *Dev) URL() string {
	addrs := strings.Join(d.Addrs(), ",")
	if !d.hasAdmin() {
		return addrs
	}
	options := "password_file=" + d.file(devPassword)
	if d.secure {
		options = "tls_ca=" + d.file(devCerts, "ca.pem") + "&" + options
	}
	return "idb://" + devAdmin + "@" + addrs + "/?" + options
}

func (d *Dev) hasAdmin() bool { return d.secure || d.login != nil }

// MongoURL is the same for MongoDB's clients. They ask for the password.
func (d *Dev) MongoURL() string {
	user, options := "", []string{}
	if set := d.nodes[0].cfg.MongoReplicaSet; set != "" {
		options = append(options, "replicaSet="+set)
	}
	if d.hasAdmin() {
		user = devAdmin + "@"
	}
	if d.secure {
		options = append(options, "tls=true", "tlsCAFile="+d.file(devCerts, "ca.pem"))
	}
	return strings.TrimSuffix("mongodb://"+user+strings.Join(d.MongoAddrs(), ",")+"/?"+strings.Join(options, "&"), "?")
}

// file is a file of the directory, as addresses have it.
func (d *Dev) file(name ...string) string {
	path := filepath.Join(append([]string{d.dir}, name...)...)
	if abs, err := filepath.Abs(path); err == nil {
		path = abs
	}
	return strings.ReplaceAll(url.QueryEscape(path), "%2F", "/")
}
