package cli

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/cmd/internal/backup"
	"github.com/impossibledb/idb/cmd/internal/display"
	"github.com/impossibledb/idb/cmd/internal/exit"
	"github.com/impossibledb/idb/txn/hlc"
)

func (a *app) backupCommands() []*cli.Command {
	return []*cli.Command{{
		Name:  "backup",
		Usage: "back up the cluster, and restore it to any point in time",
		Description: `Backups of a cluster are kept in a folder. The first one is a full backup; later ones
are incremental and contain the changes. Together they allow a point-in-time restore
to any moment between the first backup and the last. Files are compressed, and can be
encrypted.

In place of a folder, s3://BUCKET/FOLDER names a bucket of an S3-compatible server.
The variables AWS_ENDPOINT_URL, AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY give its
address and credentials. The bucket's region is detected unless AWS_REGION is set.

Examples:
  idb backup create /backup/shop
  idb backup create s3://backups/shop
  idb backup list /backup/shop
  idb backup restore /backup/shop --addr new-cluster:7400`,
		Subcommands: []*cli.Command{
			{
				Name: "create", ArgsUsage: "FOLDER",
				Usage: "create a full or an incremental backup",
				Description: `Backs up all collections, with their options and indexes, and the cluster's settings,
from one consistent snapshot. Writes continue meanwhile. If the folder already has a
backup, the new one is incremental.

The cluster keeps changes for as long as a collection's retention. If the last backup
is older, the collection is backed up in full, and no point in between can be restored.
So back up more often than that, or give --keep: the cluster then keeps what the next
backup needs for that long, including the last changes of dropped collections.
The default is the --keep of the previous backup, or else the shortest retention of
any collection, at most 1h.

If the last backup is encrypted, --key-file or --unencrypted is required. Changing or
removing the key starts a full backup, and no point in between can be restored.

An interrupted backup resumes if the same command is run within 15 minutes.

Examples:
  idb backup create /backup/shop
  idb backup create /backup/shop --keep 26h     # every day, from cron
  idb backup create /backup/shop --full
  idb backup create /backup/shop --key-file key`,
				Flags: clientFlags(
					keyFileFlag(),
					&cli.BoolFlag{Name: "unencrypted", Usage: "allow a backup without a key after an encrypted one"},
					&cli.BoolFlag{Name: "full", Usage: "create a full backup, not an incremental one"},
					&cli.DurationFlag{Name: "keep", Usage: "`DURATION`: keep changes for the next backup, up to 240h", DefaultText: "as before"},
				),
				Action: a.backupCreate,
			},
			a.backupSchedule(),
			{
				Name: "restore", ArgsUsage: "FOLDER",
				Usage: "restore a backup, or a point in time, into a cluster",
				Description: `Restores all collections, or those that --collection names, as of the last backup.
--at makes it a point-in-time restore, to any moment between the first backup and the
last. The cluster may have any number of nodes, shards and partitions.

Nothing is overwritten: a collection that has documents is rejected. --into restores
a single collection under another name, next to the live one.

Documents keep their _version and _createdAt. Indexes, views, settings and users are
those of the restored moment. A TTL index of that moment deletes documents that have
expired since; --no-indexes keeps them. Every setting that is not restored is named.
If the backups lack writes of a dropped collection, the exit code is 9.

All required files are verified before anything is written. A restore prints its time
when it begins. To resume an interrupted one, add --again and give that time as --at.

An encrypted backup also has the cluster's users and roles. They are restored last, into
a cluster that has none: from then on clients log in. --no-users skips them.

Examples:
  idb backup restore /backup/shop
  idb backup restore /backup/shop --at 2026-12-23T14:59:00Z
  idb backup restore /backup/shop --collection orders --into orders-yesterday --at 24h`,
				Flags: clientFlags(
					keyFileFlag(),
					&cli.StringFlag{Name: "at", Usage: "`TIME`: restore as of then: RFC 3339, or how long ago (90s, 2h)", DefaultText: "the last backup"},
					&cli.StringSliceFlag{Name: "collection", Usage: "`NAME`: restore only this collection (may be repeated)"},
					&cli.StringFlag{Name: "into", Usage: "`NAME`: the new name of the collection"},
					&cli.BoolFlag{Name: "no-indexes", Usage: "restore documents and options only"},
					&cli.BoolFlag{Name: "no-users", Usage: "do not restore users and roles"},
					&cli.BoolFlag{Name: "again", Usage: "resume an interrupted restore, with its time as --at"},
				),
				Action: a.backupRestore,
			},
			{
				Name: "list", ArgsUsage: "FOLDER",
				Usage: "list the backups in a folder",
				Description: `Prints one backup per line: its time, its type, what it contains, and its compressed size.

Examples:
  idb backup list /backup/shop
  idb backup list /backup/shop -o json | jq -r .clock`,
				Flags:  []cli.Flag{outputFlag("table")},
				Action: a.backupList,
			},
			{
				Name: "verify", ArgsUsage: "FOLDER",
				Usage: "verify the checksums of all backups in a folder",
				Description: `Reads every file. A damaged or missing file is named, and the exit code is 1.
Encrypted backups can be verified without their key; with it, their documents are
read too.

Examples:
  idb backup verify /backup/shop
  idb backup verify /backup/shop --key-file key`,
				Flags:  []cli.Flag{keyFileFlag()},
				Action: a.backupVerify,
			},
			{
				Name: "expire", ArgsUsage: "FOLDER",
				Usage: "delete backups that are past their retention",
				Description: `Deletes the backups that are not needed to restore any moment since --before. An
incremental backup needs those before it, back to a full one. So run idb backup create
--full regularly: every week, for example. Files that idb did not write are never deleted.

Examples:
  idb backup expire /backup/shop --before 720h`,
				Flags:  []cli.Flag{&cli.StringFlag{Name: "before", Usage: "`TIME`: the earliest point that stays restorable: RFC 3339, or how long ago (720h)"}},
				Action: a.backupExpire,
			},
			{
				Name: "key", ArgsUsage: "FILE",
				Usage: "generate a key for encrypted backups",
				Description: `Writes a new key to a file that does not exist yet. Store it safely and apart from the
backups: an encrypted backup cannot be restored without it. It is an age key
(https://age-encryption.org), so age's tools can decrypt the backups too.

Examples:
  idb backup key /etc/idb/backup.key`,
				Action: a.backupKey,
			},
		},
	}}
}

func keyFileFlag() cli.Flag {
	return &cli.StringFlag{Name: "key-file", Usage: "`FILE`: the encryption key of the backups (idb backup key makes one)"}
}

// backupKeyOf reads --key-file; nil: there is none.
func backupKeyOf(c *cli.Context) (*backup.Key, error) {
	path := c.String("key-file")
	if path == "" {
		return nil, nil
	}
	f, err := os.Open(path)
	if err != nil {
		return nil, exit.Refusedf("--key-file %s cannot be read: %w", path, exit.Bare(err))
	}
	defer f.Close()
	key, err := backup.ParseKey(f)
	if err != nil {
		return nil, exit.Refusedf("--key-file %s: %w", path, err)
	}
	return key, nil
}

// encryptionKeyOf is backupKeyOf for the commands that write backups, where a lost key would mean plaintext.
func encryptionKeyOf(c *cli.Context) (*backup.Key, error) {
	switch {
	case c.IsSet("key-file") && c.Bool("unencrypted"):
		return nil, exit.Usagef("%s: --key-file and --unencrypted exclude each other", c.Command.HelpName)
	case c.IsSet("key-file") && c.String("key-file") == "":
		return nil, exit.Usagef("%s: --key-file is empty (name a file, or omit the flag)", c.Command.HelpName)
	}
	return backupKeyOf(c)
}

// copies is the destination that a command names.
func (a *app) copies(c *cli.Context) (backup.Store, error) {
	store, err := backup.Open(c.Args().First(), a.getenv)
	if err != nil {
		return nil, exit.Usagef("%s: %w", c.Command.HelpName, err)
	}
	return store, nil
}

// backupError gives what the package backup refuses its exit code.
func backupError(err error) error {
	switch {
	case errors.As(err, new(*backup.MomentError)), errors.Is(err, backup.ErrNone):
		return exit.With(exit.NotFound, err)
	case errors.As(err, new(*backup.OccupiedError)), errors.As(err, new(*backup.IndexConflictError)),
		errors.Is(err, backup.ErrInUse), errors.Is(err, backup.ErrForeign):
		return exit.With(exit.Conflict, err)
	case errors.As(err, new(*backup.WrongKeyError)), errors.Is(err, backup.ErrEncrypted), errors.Is(err, backup.ErrNewer):
		return exit.With(exit.Refused, err)
	}
	return err
}

// copyProgress shows the progress of a backup or a restore.
func (a *app) copyProgress(label string, p *backup.Progress) *display.Progress {
	return display.StartProgress(a.Err, label, 0, func() (int64, int64) { return 0, p.Records.Load() })
}

func (a *app) backupCreate(c *cli.Context) error {
	key, err := encryptionKeyOf(c)
	if err != nil {
		return err
	}
	keep := c.Duration("keep")
	if keep < 0 || keep > 240*time.Hour {
		return exit.Usagef("idb backup create: --keep %v: want up to 240h", keep)
	}
	store, err := a.copies(c)
	if err != nil {
		return err
	}
	return a.withStream(c, func(ctx context.Context, db *client.DB) error {
		started, p := time.Now(), new(backup.Progress)
		bar := a.copyProgress("backup", p)
		defer bar.Close()
		made, err := backup.Create(ctx, backup.Cluster{DB: db}, store, backup.CreateOptions{
			Key: key, AllowUnencrypted: c.Bool("unencrypted"), Full: c.Bool("full"),
			Keep: keep, DefaultKeep: !c.IsSet("keep"), Progress: p, Say: bar.Line,
		})
		bar.Close()
		if err != nil {
			return backupError(err)
		}
		size, records := made.Sum()
		a.say("%s: %s backup of %s as of %s, %s and %s in %.1f s", store, backupType(made), display.Plural(len(made.Collections), "collection"), made.Clock.Format(time.RFC3339Nano), copiedText(made, records), display.Bytes(uint64(size)), time.Since(started).Seconds())
		return nil
	})
}

func backupType(c *backup.Copy) string {
	if c.All() {
		return "full"
	}
	return "incremental"
}

// copiedText is "1,200 documents", or "35 changes" of an incremental backup.
func copiedText(c *backup.Copy, records uint64) string {
	what := "documents"
	if slices.ContainsFunc(c.Collections, func(x backup.Collection) bool { return x.Has != backup.Whole }) {
		what = "changes"
	}
	if records == 1 {
		what = strings.TrimSuffix(what, "s")
	}
	return display.Thousands(int64(records)) + " " + what
}

func (a *app) backupRestore(c *cli.Context) error {
	key, err := backupKeyOf(c)
	if err != nil {
		return err
	}
	o := backup.RestoreOptions{Key: key, Collections: c.StringSlice("collection"), Into: c.String("into"), Again: c.Bool("again"), NoIndexes: c.Bool("no-indexes"), NoUsers: c.Bool("no-users"), Progress: new(backup.Progress)}
	if o.Into != "" && len(o.Collections) != 1 {
		return exit.Usagef("idb backup restore: --into needs one --collection")
	}
	at, set, err := readTimeOf(c, "at", time.Now())
	if err != nil {
		return err
	}
	if _, ago := longAgo(c, "at"); o.Again && (ago || !set) {
		return exit.Usagef("idb backup restore: --again needs --at with the time that the interrupted restore printed, such as 2026-12-23T14:59:00.000Z")
	}
	if set {
		o.At = hlc.EndOf(at)
	}
	store, err := a.copies(c)
	if err != nil {
		return err
	}
	return a.withStream(c, func(ctx context.Context, db *client.DB) error {
		started := time.Now()
		bar := a.copyProgress("restore", o.Progress)
		defer bar.Close()
		o.Say = bar.Line
		done, err := backup.Restore(ctx, store, backup.Cluster{DB: db}, o)
		bar.Close()
		if done != nil && len(done.MissingHooks) > 0 {
			a.say("these collections accept writes without their write hooks: %s", strings.Join(done.MissingHooks, ", "))
		}
		if err != nil {
			if done != nil && done.Documents > 0 {
				return exit.With(exit.Incomplete, fmt.Errorf("%w (partly restored; resume with the same command and --again --at %s)", err, done.At.Time().Format(time.RFC3339Nano)))
			}
			return backupError(err)
		}
		a.say("%s: %s and %s restored as of %s in %.1f s", store, display.Plural(done.Collections, "collection"), display.Plural(int(done.Documents), "document"), done.At.Time().UTC().Format(time.RFC3339Nano), time.Since(started).Seconds())
		if len(done.Incomplete) > 0 {
			return exit.With(exit.Incomplete, fmt.Errorf("the backups lack writes to dropped collections: %s (idb backup create --keep preserves them; everything else was restored)", strings.Join(done.Incomplete, ", ")))
		}
		if len(done.FailedIndexes) > 0 {
			return exit.With(exit.Incomplete, fmt.Errorf("these indexes were not restored: %s "+
				"(change the named documents, then create the indexes again)", strings.Join(done.FailedIndexes, ", ")))
		}
		if len(done.MissingHooks) > 0 {
			return exit.With(exit.Incomplete, errors.New("write hooks are missing (install or enable their plugins before clients write)"))
		}
		return nil
	})
}

// copyView is a backup as idb backup list prints it.
type copyView struct {
	ID          string    `json:"id"`
	Clock       time.Time `json:"clock"`
	Collections int       `json:"collections"`
	Records     uint64    `json:"records"`
	Bytes       int64     `json:"bytes"`
	Changes     bool      `json:"changes"`         // it continues the one before it
	Whole       []string  `json:"whole,omitempty"` // collections whose changes were missing
	Encrypted   bool      `json:"encrypted,omitempty"`
}

func (a *app) backupList(c *cli.Context) error {
	store, err := a.copies(c)
	if err != nil {
		return err
	}
	all, err := backup.List(c.Context, store, nil)
	if err == nil && len(all) == 0 {
		err = fmt.Errorf("%s: %w", store, backup.ErrNone)
	}
	if err != nil {
		return backupError(err)
	}
	views := make([]copyView, len(all))
	for i, m := range all {
		v := &views[i]
		*v = copyView{ID: m.ID, Clock: m.Clock, Collections: len(m.Collections), Encrypted: m.Key != ""}
		v.Bytes, v.Records = m.Sum()
		for _, x := range m.Collections {
			v.Changes = v.Changes || x.Has != backup.Whole
			if x.Why != "" && x.Why != backup.VaultOmitted {
				v.Whole = append(v.Whole, x.Name)
			}
		}
	}
	if c.String("output") == "json" {
		return jsonLines(a, views)
	}
	t := table{head: []string{"TIME", "TYPE", "COLLECTIONS", "CONTENTS", "SIZE", "NOTE"}, right: map[int]bool{2: true, 4: true}}
	for i, v := range views {
		note := ""
		if len(v.Whole) > 0 {
			note = "backed up in full, changes had expired: " + strings.Join(v.Whole, ", ")
		}
		t.rows = append(t.rows, []string{v.Clock.Format(time.RFC3339Nano), backupType(all[i]), display.Thousands(int64(v.Collections)), copiedText(all[i], v.Records), display.Bytes(uint64(v.Bytes)), note})
	}
	return a.printTable(t)
}

func (a *app) backupVerify(c *cli.Context) error {
	key, err := backupKeyOf(c)
	if err != nil {
		return err
	}
	store, err := a.copies(c)
	if err != nil {
		return err
	}
	p, started, wrong := new(backup.Progress), time.Now(), 0
	bar := a.copyProgress("verify", p)
	defer bar.Close()
	all, files, err := backup.Verify(c.Context, store, key, p, func(err error) {
		wrong++
		bar.Line("%v", err)
	})
	bar.Close()
	if err != nil {
		return backupError(err)
	}
	if wrong > 0 {
		return exit.With(exit.Fault, fmt.Errorf("%s: %d of %s are damaged or missing", store, wrong, display.Plural(files, "file")))
	}
	a.say("%s: %s in %s, all checksums match (%s in %.1f s)", store, display.Plural(len(all), "backup"), display.Plural(files, "file"), display.Bytes(uint64(p.Bytes.Load())), time.Since(started).Seconds())
	return nil
}

func (a *app) backupExpire(c *cli.Context) error {
	before, set, err := readTimeOf(c, "before", time.Now())
	if err != nil {
		return err
	}
	if !set {
		return exit.Usagef("idb backup expire: --before is missing: the earliest point that stays restorable, for example --before 720h")
	}
	store, err := a.copies(c)
	if err != nil {
		return err
	}
	gone, err := backup.Expire(c.Context, store, hlc.EndOf(before))
	if err != nil {
		return backupError(err)
	}
	for _, m := range gone {
		a.say("deleted the backup of %s", m.Clock.Format(time.RFC3339Nano))
	}
	if len(gone) == 0 {
		a.say("%s: all backups are needed to restore the time since %s (idb backup create --full starts a new chain)", store, before.UTC().Format(time.RFC3339))
	}
	return nil
}

func (a *app) backupKey(c *cli.Context) error {
	path := c.Args().First()
	key, err := backup.NewKey()
	if err != nil {
		return err
	}
	f, err := os.OpenFile(path, os.O_CREATE|os.O_EXCL|os.O_WRONLY, 0o600)
	if errors.Is(err, os.ErrExist) {
		return exit.With(exit.Conflict, fmt.Errorf("%s exists, and may be the only key to a backup (choose another name)", path))
	}
	if err != nil {
		return exit.Refusedf("%s cannot be written: %w", path, exit.Bare(err))
	}
	_, err = fmt.Fprintf(f, "# public key: %s\n%s\n", key.Public(), key)
	err = errors.Join(err, f.Sync(), f.Close())
	return a.sayDone(err, "%s: the key for backups that are encrypted for %s", path, key.Public())
}
