package cli

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/impossibledb/idb/client/certs"
	"github.com/impossibledb/idb/cmd/internal/exit"
)

// Files of the authority in the folder of certificates.
const (
	authorityCert = "ca.pem"
	authorityKey  = "ca.key"
)

func (a *app) certCommands() []*cli.Command {
	flags := func(days int, more ...cli.Flag) []cli.Flag {
		return append(more,
			&cli.StringFlag{Name: "dir", Usage: "`FOLDER`: directory of the certificate files", Value: "certs"},
			&cli.IntFlag{Name: "days", Usage: "`N`: validity in days", Value: days},
		)
	}
	return []*cli.Command{{
		Name:  "cert",
		Usage: "create and revoke TLS certificates",
		Description: `Creates the TLS certificates of a cluster: a certificate authority (CA), and node and
client certificates signed by it. You can use your own CA instead, if each node's
certificate has the URI idb:node:NAME as a subject alternative name.

Do not store ca.key on the nodes. Anyone who has it can impersonate a node.

Examples:
  idb cert cluster n1 n2 n3 --client ada
  idb node --id n1 --data ./n1 --tls-ca certs/ca.pem --tls-cert certs/n1.pem \
      --tls-key certs/n1.key
  IDB_TLS_CA=certs/ca.pem idb cluster init`,
		Subcommands: []*cli.Command{
			{
				Name: "cluster", ArgsUsage: "NODE...", Usage: "create all certificates for a new cluster",
				Description: `Creates a certificate authority (CA) and certificates for nodes and clients. It combines
idb cert authority, idb cert node and idb cert client.

Examples:
  idb cert cluster n1 n2 n3 --client ada`,
				Flags:  flags(365, hostFlag(), &cli.StringSliceFlag{Name: "client", Usage: "`NAME`: also create a certificate for this client (repeatable)"}),
				Action: a.certCluster,
			},
			{
				Name: "authority", Usage: "create a certificate authority (CA)",
				Description: `Creates ca.pem, which every node and client needs, and the signing key ca.key. The
command fails if the directory already has a CA.

Examples:
  idb cert authority
  idb cert authority --dir /root/shop-certs --days 7300`,
				Flags:  flags(authorityDays),
				Action: a.certAuthority,
			},
			{
				Name: "node", ArgsUsage: "NAME", Usage: "create or renew a node certificate",
				Description: `Creates or renews NAME.pem and NAME.key. A node loads changed files at its next
connection, without a restart. If it cannot use them, it keeps the previous certificate
and reports the error in its log and in idb cluster status.

idb's own clients identify a node by its name. Browsers and MongoDB drivers verify the
host names given with --host. Without --host, a renewal keeps those of NAME.pem.

Examples:
  idb cert node n1
  idb cert node n1 --host db1.example.com,10.0.0.1`,
				Flags:  flags(365, hostFlag()),
				Action: a.certNode,
			},
			{
				Name: "client", ArgsUsage: "NAME", Usage: "create or renew a client certificate",
				Description: `Creates NAME.pem and NAME.key for a client. Nodes started with --tls-clients certified
require such a certificate. It also authenticates the user NAME, if there is one.

Examples:
  idb cert client reports
  IDB_TLS_CA=certs/ca.pem IDB_TLS_CERT=certs/reports.pem \
      IDB_TLS_KEY=certs/reports.key idb collection list`,
				Flags:  flags(365),
				Action: a.certClient,
			},
			a.certRevokeCommand(),
			a.certRevokedCommand(),
		},
	}}
}

func hostFlag() cli.Flag {
	return &cli.StringFlag{Name: "host", Usage: "`HOST,...`: host names and IP addresses of the node", Value: "localhost,127.0.0.1,::1"}
}

// certCluster makes an authority, and certificates of it.
func (a *app) certCluster(c *cli.Context) error {
	valid, err := validity(c)
	if err != nil {
		return err
	}
	nodes, clients := c.Args().Slice(), c.StringSlice("client")
	for _, name := range append(slices.Clone(nodes), clients...) {
		if err := checkCertName("cluster", name); err != nil {
			return err
		}
	}
	if err := a.newAuthority(c.String("dir"), authorityDays*24*time.Hour); err != nil {
		return err
	}
	for _, name := range nodes {
		if err := a.certOf(c, "node", name, valid, nodeSigner(c)); err != nil {
			return err
		}
	}
	for _, name := range clients {
		if err := a.certOf(c, "client", name, valid, certs.Pair.NewClient); err != nil {
			return err
		}
	}
	return nil
}

// authorityDays is how long an authority is valid, if nobody says otherwise.
const authorityDays = 3650

func (a *app) certAuthority(c *cli.Context) error {
	valid, err := validity(c)
	if err != nil {
		return err
	}
	return a.newAuthority(c.String("dir"), valid)
}

func (a *app) newAuthority(dir string, valid time.Duration) error {
	for _, name := range []string{authorityCert, authorityKey} {
		if _, err := os.Lstat(filepath.Join(dir, name)); !errors.Is(err, fs.ErrNotExist) {
			return exit.With(exit.Conflict, fmt.Errorf("%s already exists, and nodes may trust it (use another --dir for another cluster)", filepath.Join(dir, name)))
		}
	}
	pair, err := certs.NewAuthority(valid)
	if err != nil {
		return err
	}
	return a.writePair(dir, "ca", "the certificate authority", pair)
}

// signer signs a certificate for a name.
type signer func(authority certs.Pair, name string, valid time.Duration) (certs.Pair, error)

func nodeSigner(c *cli.Context) signer {
	var hosts []string
	for h := range strings.SplitSeq(c.String("host"), ",") {
		if h = strings.TrimSpace(h); h != "" {
			hosts = append(hosts, h)
		}
	}
	return func(authority certs.Pair, name string, valid time.Duration) (certs.Pair, error) {
		file := filepath.Join(c.String("dir"), name+".pem")
		old, err := os.ReadFile(file)
		if c.IsSet("host") || errors.Is(err, fs.ErrNotExist) {
			return authority.NewNode(name, hosts, valid)
		}
		var kept []string
		if err == nil {
			kept, err = certs.Pair{Cert: old}.Hosts()
		}
		if err != nil {
			return certs.Pair{}, fmt.Errorf("cannot read the host names in %s.pem: %w (set them with --host)", name, exit.Bare(err))
		}
		return authority.NewNode(name, kept, valid)
	}
}

func (a *app) certNode(c *cli.Context) error { return a.certOne(c, "node", nodeSigner(c)) }

func (a *app) certClient(c *cli.Context) error { return a.certOne(c, "client", certs.Pair.NewClient) }

func (a *app) certOne(c *cli.Context, what string, sign signer) error {
	name := c.Args().First()
	if err := checkCertName(what, name); err != nil {
		return err
	}
	valid, err := validity(c)
	if err != nil {
		return err
	}
	return a.certOf(c, what, name, valid, sign)
}

// certName is what nodes and clients may be called in certificates and file names.
var certName = regexp.MustCompile(`^[A-Za-z0-9][A-Za-z0-9._-]{0,63}$`)

func checkCertName(what, name string) error {
	if !certName.MatchString(name) || name == "ca" {
		return exit.Usagef("idb cert %s: invalid name %q (use letters, digits, dots and dashes; ca is reserved)", what, name)
	}
	return nil
}

func (a *app) certOf(c *cli.Context, what, name string, valid time.Duration, sign signer) (err error) {
	dir := c.String("dir")
	var authority certs.Pair
	if authority.Cert, err = os.ReadFile(filepath.Join(dir, authorityCert)); err == nil {
		authority.Key, err = os.ReadFile(filepath.Join(dir, authorityKey))
	}
	if err != nil {
		return exit.Refusedf("cannot read the certificate authority: %w (create one with idb cert authority, or set --dir)", err)
	}
	pair, err := sign(authority, name, valid)
	if err != nil {
		return exit.Refusedf("%s: %w", dir, err)
	}
	return a.writePair(dir, name, what+" "+name, pair)
}

func validity(c *cli.Context) (time.Duration, error) {
	days := c.Int("days")
	if days < 1 || days > 36500 {
		return 0, exit.Usagef("--days %d: must be 1 to 36500", days)
	}
	return time.Duration(days) * 24 * time.Hour, nil
}

// writePair writes a certificate and its key.
func (a *app) writePair(dir, name, of string, pair certs.Pair) error {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return exit.Refusedf("cannot create %s: %w", dir, exit.Bare(err))
	}
	base := filepath.Join(dir, name)
	if err := pair.Save(base); err != nil {
		return exit.Refusedf("%w", err)
	}
	a.say("wrote the certificate %s.pem and the key %s.key for %s", base, base, of)
	if _, serial, err := pair.Client(); err == nil {
		a.say("its serial number, with which it can be revoked, is %s", serial)
	}
	return nil
}
