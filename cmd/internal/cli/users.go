package cli

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"unicode/utf8"

	"github.com/urfave/cli/v2"
	"golang.org/x/term"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/cmd/internal/exit"
)

func (a *app) userCommands() []*cli.Command {
	password := &cli.StringFlag{Name: "password-file", Usage: "`FILE`: read the password from its first line; - is standard input", DefaultText: "prompt"}
	return []*cli.Command{
		{
			Name:  "user",
			Usage: "create, list and change users",
			Description: `A cluster without users requires no authentication. Creating the first user turns
authentication on, so that user must be able to manage users (the role admin).

Commands log in as IDB_USER. They read the password from IDB_PASSWORD_FILE, or prompt
for it. Programs and MongoDB drivers put the user name in the connection string.

Examples:
  idb user create ada --role admin
  IDB_USER=ada idb user create reports --role reader
  IDB_USER=reports IDB_PASSWORD_FILE=reports.txt idb find orders '{}'`,
			Subcommands: []*cli.Command{
				{
					Name: "create", ArgsUsage: "NAME", Usage: "create a user",
					Description: `Creates a user with the given roles (see idb role list). The command prompts for the
password and sends only a salted hash of it to the cluster.

Examples:
  idb user create ada --role admin
  idb user create reports --role reader --password-file reports.txt`,
					Flags:  clientFlags(&cli.StringSliceFlag{Name: "role", Usage: "`ROLE`: a role of the user (repeatable)"}, password),
					Action: a.userCreate,
				},
				{
					Name: "password", ArgsUsage: "NAME", Usage: "change a password",
					Description: `Changes a user's password. Any user can change their own password.

Examples:
  idb user password reports`,
					Flags:  clientFlags(password),
					Action: a.userPassword,
				},
				{
					Name: "roles", ArgsUsage: "NAME ROLE...", Usage: "change a user's roles",
					Description: `Replaces a user's roles.

Examples:
  idb user roles reports reader shop-writer`,
					Flags:  clientFlags(),
					Action: a.onDB(a.userRoles),
				},
				{
					Name: "list", Usage: "list users and their roles",
					Description: `Prints one user per line.

Examples:
  idb user list
  idb user list -o json`,
					Flags:  clientFlags(outputFlag("table")),
					Action: a.userList,
				},
				{
					Name: "drop", ArgsUsage: "NAME", Usage: "remove a user",
					Description: `Removes a user. The user's connections, cursors and change feeds lose access at once.

Examples:
  idb user drop reports`,
					Flags:  clientFlags(),
					Action: a.withName((*client.DB).DropUser),
				},
			},
		},
		{
			Name:  "role",
			Usage: "manage roles and permissions",
			Description: `A role is a named set of permissions. Some roles are built in (see idb role list).

Permissions on collections:
  read       read documents, their history and their changes
  insert     insert documents, but not update or delete them
  write      insert, update and delete documents
  manage     create, change and drop collections and indexes
  replicate  pull all documents over a link, regardless of access policies

Permission on plugins (--on PLUGIN):
  execute    call its functions and stored procedures

Permissions on the cluster (--on '*'):
  operate    manage nodes, settings, scheduled backups and other users' queries
  monitor    view metrics, queries and transactions
  users      manage users, roles and identity providers
  audit      read and configure the audit log
  provision  manage the users and groups of identity providers with SCIM

Examples:
  idb role grant shop-writer read,write --on 'shop.*'
  idb role list`,
			Subcommands: []*cli.Command{
				{
					Name: "grant", ArgsUsage: "ROLE PERMISSION,...", Usage: "grant permissions to a role",
					Description: `Adds permissions to a role, and creates the role if it does not exist. --on names a
collection: shop.* matches every collection whose name begins with "shop.", and *
matches all collections and the cluster. --prefix restricts the grant to documents whose
IDs begin with the prefix. Other documents are invisible to the role.

Examples:
  idb role grant reports read --on orders
  idb role grant us-sales read,write --on orders --prefix US/
  idb role grant shop-admin read,write,manage --on 'shop.*'
  idb role grant night-shift operate --on '*'`,
					Flags:  clientFlags(onFlag(), grantedPrefixFlag()),
					Action: a.roleGrant,
				},
				{
					Name: "revoke", ArgsUsage: "ROLE PERMISSION,...", Usage: "revoke permissions from a role",
					Description: `Removes permissions from the grant with the same --on and --prefix.

Examples:
  idb role revoke reports read --on orders`,
					Flags:  clientFlags(onFlag(), grantedPrefixFlag()),
					Action: a.roleRevoke,
				},
				{
					Name: "list", Usage: "list roles and their permissions",
					Description: `Prints one grant per line, including those of the built-in roles.

Examples:
  idb role list
  idb role list -o json`,
					Flags:  clientFlags(outputFlag("table")),
					Action: a.roleList,
				},
				{
					Name: "drop", ArgsUsage: "ROLE", Usage: "remove an unused role",
					Description: `Removes a role.

Examples:
  idb role drop reports`,
					Flags:  clientFlags(),
					Action: a.withName((*client.DB).DropRole),
				},
			},
		},
	}
}

func onFlag() cli.Flag {
	return &cli.StringFlag{Name: "on", Usage: "`COLLECTION`: a name, a pattern such as shop.*, or *", Required: true}
}

func grantedPrefixFlag() cli.Flag {
	return &cli.StringFlag{Name: "prefix", Usage: "`TEXT`: restrict read and write to IDs with this prefix"}
}

func (a *app) userCreate(c *cli.Context) error {
	password, err := a.newPassword(c)
	if err != nil {
		return err
	}
	return a.withDB(c, func(ctx context.Context, db *client.DB) error {
		err := db.CreateUser(ctx, c.Args().First(), password, c.StringSlice("role")...)
		return a.sayDone(err, "created user %s; all clients must authenticate", c.Args().First())
	})
}

func (a *app) userPassword(c *cli.Context) error {
	password, err := a.newPassword(c)
	if err != nil {
		return err
	}
	return a.withDB(c, func(ctx context.Context, db *client.DB) error {
		return db.SetPassword(ctx, c.Args().First(), password)
	})
}

func (a *app) userRoles(ctx context.Context, c *cli.Context, db *client.DB) error {
	return db.SetRoles(ctx, c.Args().First(), c.Args().Tail()...)
}

func (a *app) userList(c *cli.Context) error {
	return a.listAccess(c, []string{"USER", "ROLES"}, func(users []client.User, _ []client.Role) (rows [][]string, lines []any) {
		for _, u := range users {
			rows = append(rows, []string{u.Name, strings.Join(u.Roles, ", ")})
			lines = append(lines, map[string]any{"name": u.Name, "roles": u.Roles})
		}
		return rows, lines
	})
}

// listAccess prints users or roles, as a table or as lines of JSON.
func (a *app) listAccess(c *cli.Context, head []string, list func([]client.User, []client.Role) (rows [][]string, lines []any)) error {
	return a.withDB(c, func(ctx context.Context, db *client.DB) error {
		users, roles, err := db.Users(ctx)
		if err != nil {
			return err
		}
		rows, lines := list(users, roles)
		return printList(a, c, lines, table{head: head, rows: rows})
	})
}

// changeRole gives a role rights, or takes them.
func (a *app) changeRole(c *cli.Context, change func(db *client.DB, ctx context.Context, role string, grants ...client.Grant) error) error {
	if c.Args().Len() != 2 {
		return exit.Usagef("idb role %s: expected ROLE and PERMISSION,...", c.Command.Name)
	}
	rights, err := api.ParseRights(c.Args().Get(1))
	if err != nil {
		return exit.Usagef("%w", err)
	}
	return a.withDB(c, func(ctx context.Context, db *client.DB) error {
		return change(db, ctx, c.Args().First(), client.Grant{Rights: rights, On: c.String("on"), Prefix: c.String("prefix")})
	})
}

func (a *app) roleGrant(c *cli.Context) error { return a.changeRole(c, (*client.DB).Grant) }

func (a *app) roleRevoke(c *cli.Context) error { return a.changeRole(c, (*client.DB).Revoke) }

func (a *app) roleList(c *cli.Context) error {
	return a.listAccess(c, []string{"ROLE", "PERMISSIONS", "ON", "PREFIX"}, func(_ []client.User, roles []client.Role) (rows [][]string, lines []any) {
		for _, r := range append(client.BuiltInRoles(), roles...) {
			grants := make([]any, len(r.Grants))
			for i, g := range r.Grants {
				grant := map[string]any{"rights": g.Rights.String(), "on": g.On}
				if g.Prefix != "" {
					grant["prefix"] = g.Prefix
				}
				grants[i] = grant
				rows = append(rows, []string{r.Name, g.Rights.String(), g.On, g.Prefix})
			}
			lines = append(lines, map[string]any{"name": r.Name, "grants": grants})
		}
		return rows, lines
	})
}

// newPassword asks for a password twice, or reads it.
func (a *app) newPassword(c *cli.Context) (string, error) {
	if file := c.String("password-file"); file != "" {
		password, err := a.readPassword(file)
		if err == nil && (strings.HasPrefix(password, string(byteOrderMark)) || !utf8.ValidString(password) || strings.Contains(password, "\x00")) {
			return "", exit.Usagef("the first line of %s is not a valid password: save the file as UTF-8 without a byte order mark", file)
		}
		return password, err
	}
	first, err := a.askPassword("password for " + c.Args().First() + ": ")
	if err != nil {
		return "", err
	}
	again, err := a.askPassword("repeat the password: ")
	if err != nil {
		return "", err
	}
	if first != again {
		return "", exit.Usagef("the passwords do not match")
	}
	return first, nil
}

// readPassword is the first line of a file; -: of standard input.
func (a *app) readPassword(file string) (string, error) { return a.readSecret("password", file) }

func (a *app) readSecret(what, file string) (string, error) {
	from := a.In
	if file != "-" {
		f, err := os.Open(file)
		if err != nil {
			return "", exit.Usagef("cannot read the %s: %w", what, exit.Bare(err))
		}
		defer f.Close()
		from = f
	}
	line, err := bufio.NewReader(io.LimitReader(from, 16<<10)).ReadString('\n')
	if err != nil && !errors.Is(err, io.EOF) {
		return "", exit.Usagef("cannot read the %s: %w", what, exit.Bare(err))
	}
	if line = strings.TrimRight(line, "\r\n"); line == "" {
		return "", exit.Usagef("%s has no %s in its first line", file, what)
	}
	return line, nil
}

func (a *app) askPassword(question string) (string, error) {
	f, ok := a.answers().(*os.File)
	if !ok || !term.IsTerminal(int(f.Fd())) {
		return "", exit.Usagef("cannot prompt for the password without a terminal (use --password-file or IDB_PASSWORD_FILE; - is standard input)")
	}
	fmt.Fprint(a.Err, question)
	answer, err := term.ReadPassword(int(f.Fd()))
	fmt.Fprintln(a.Err)
	if err != nil {
		return "", err
	}
	if len(answer) == 0 {
		return "", exit.Usagef("the password is empty")
	}
	return string(answer), nil
}

// login is who the commands log in as; nil: nobody.
func (a *app) login(addr string) (client.Option, error) {
	if file := a.clientSetting(addr, "IDB_TOKEN_FILE"); file != "" {
		return client.WithToken(func(context.Context) (string, error) { return a.readSecret("token", file) }), nil
	}
	user := a.clientSetting(addr, "IDB_USER")
	if user == "" {
		return nil, nil
	}
	if a.password == "" {
		var err error
		if file := a.getenv("IDB_PASSWORD_FILE"); file != "" {
			a.password, err = a.readPassword(file)
		} else {
			a.password, err = a.askPassword("password for " + user + ": ")
		}
		if err != nil {
			return nil, err
		}
	}
	return client.WithUser(user, a.password), nil
}
