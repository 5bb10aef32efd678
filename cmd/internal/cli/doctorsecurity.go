package cli

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/audit"
	"github.com/impossibledb/idb/cmd/internal/display"
	"github.com/impossibledb/idb/cmd/internal/exit"
	"github.com/impossibledb/idb/cmd/internal/health"
	"github.com/impossibledb/idb/cmd/internal/oversight"
	"github.com/impossibledb/idb/cmd/internal/sensitive"
	"github.com/impossibledb/idb/txn/hlc"
)

// The checks in this file produce only warnings, also when they fail.

func (k *checkup) skip(what string, err error) {
	do := "run idb doctor again, with a longer --timeout if it ran out of time"
	if exit.HasCode(err, api.CodeNotAllowed) {
		do = "run idb doctor as a user with that permission"
	}
	k.add(ruleSkipped, finding{what + " not checked: " + exit.OneLine(err), do})
}

func day(t time.Time) string { return t.UTC().Format(time.DateOnly) }

// loginHistory is what the audit log says about the use of accounts.
type loginHistory struct {
	last map[string]time.Time // by user: the last successful login, or the creation
	// known is the time from which the log is complete for today's users: that of its oldest record, or
	// of their restore.
	known time.Time
}

func (h *loginHistory) add(r *audit.Record) {
	at := hlc.Timestamp(r.Time).Time()
	if h.known.IsZero() || r.Code == api.CodeOK && r.Action == "restore users" {
		h.known = at
	}
	switch {
	case r.Code != api.CodeOK:
	case r.Kind == audit.Login:
		h.last[r.By.User()] = at
	case r.Action == "create user", r.Action == "create key":
		name, _, _ := strings.Cut(r.Detail, ", roles [")
		h.last[name] = at
	}
}

// checkLogins finds stale users and API keys.
func (k *checkup) checkLogins(ctx context.Context, db *client.DB, access *api.AccessState) {
	if len(access.Users) == 0 {
		return
	}
	history := &loginHistory{last: map[string]time.Time{}}
	chains, _, err := oversight.Chains(ctx, db)
	if err == nil {
		_, err = chains[0].Verify(ctx, history.add)
	}
	if err != nil {
		k.skip("unused users and API keys were", err)
		history = nil
	}
	k.judgeAccounts(access, history)
}

// judgeAccounts checks only the expiry of keys if history is nil.
func (k *checkup) judgeAccounts(access *api.AccessState, history *loginHistory) {
	cutoff, unknown := k.now.Add(-k.unusedAfter), 0
	for i := range access.Credentials {
		name := access.Users[i].Name
		r, subject, remove := ruleStaleUser, "user "+name, "idb user drop "+display.ShellWord(name)
		if key, isKey := api.KeyOf(&access.Users[i], &access.Credentials[i]); isKey {
			r, subject, remove = ruleStaleKey, "API key "+key.Name, "idb key revoke "+display.ShellWord(key.Name)
			if expires := time.Unix(int64(key.Expires), 0); key.Expires == 0 {
				k.add(r, finding{subject + " never expires", fmt.Sprintf("idb key create NAME --role %s --expires 90d, then %s", display.ShellWord(key.Role), remove)})
			} else if expires.Before(k.now) {
				k.add(r, finding{subject + " expired on " + day(expires), remove})
				continue
			}
		}
		if history == nil {
			continue
		}
		last, seen := history.last[name]
		if !seen {
			last = history.known
		}
		if !last.IsZero() && last.Before(cutoff) {
			k.add(r, finding{subject + " has not logged in since " + day(last), remove})
		} else if !seen {
			unknown++
		}
	}
	if unknown > 0 {
		k.add(ruleSkipped, finding{
			fmt.Sprintf("the audit log has no login of %s, but it does not reach back to %s", display.Plural(unknown, "account"), day(cutoff)),
			"retain more of it: idb cluster settings --audit-retention DURATION",
		})
	}
}

// checkEncryption finds unencrypted nodes and backups, and old data keys.
func (k *checkup) checkEncryption(ctx context.Context, db *client.DB, schedule *client.CopySchedule) {
	if schedule.Destination != "" && schedule.Key == "" {
		k.add(rulePlainBackup, finding{
			"the scheduled backups in " + schedule.Destination + " are not encrypted",
			"idb backup key FILE, set backup-key-file on every node, then " + health.ScheduleCommand(*schedule) + " --key-file FILE",
		})
	}
	nodes, err := db.EncryptionStatus(ctx)
	if err != nil {
		k.skip("encryption at rest was", err)
	}
	for i := range nodes {
		k.judgeEncryption(&nodes[i])
	}
}

func (k *checkup) judgeEncryption(n *client.NodeEncryption) {
	const rotate = "idb encryption rotate"
	switch {
	case n.Error != "":
		k.skip("the encryption of node "+n.Node+" was", errors.New(n.Error))
	case !n.Enabled:
		k.add(rulePlainNode, finding{"node " + n.Node + " does not encrypt its files", "restart it with --encryption-key-file FILE, then " + rotate})
	case n.PlainBytes > 0:
		k.add(rulePlainNode, finding{fmt.Sprintf("node %s still has %s of unencrypted files", n.Node, display.Bytes(n.PlainBytes)), rotate})
	}
	for _, key := range n.Keys { // oldest first
		if created := time.UnixMilli(int64(key.CreatedAt)); (key.Active || key.Bytes > 0) && k.now.Sub(created) > k.rotateAfter {
			k.add(ruleStaleKey, finding{fmt.Sprintf("node %s uses an encryption key that was created on %s", n.Node, day(created)), rotate})
			break
		}
	}
}

// checkDocuments finds personal data and secrets in a sample of each collection.
func (k *checkup) checkDocuments(ctx context.Context, db *client.DB, collections []client.CollectionInfo) {
	denied := 0
	for _, c := range collections {
		if k.sample == 0 || c.Dropping || strings.HasPrefix(c.Name, "system.") {
			continue
		}
		found, err := sampleFields(ctx, db.Collection(c.Name), k.sample)
		if exit.HasCode(err, api.CodeNotAllowed) {
			denied++
		} else if err != nil && !errors.Is(err, client.ErrCollectionNotFound) {
			k.skip("the documents of "+c.Name+" and of the remaining collections were", err)
			break
		}
		for _, f := range found {
			k.judgeField(c.Name, f)
		}
	}
	if denied > 0 {
		k.add(ruleSkipped, finding{"the documents of " + display.Plural(denied, "collection") + " were not checked: permission denied", "run idb doctor as a user with the read permission"})
	}
}

func (k *checkup) judgeField(collection string, f sensitive.Finding) {
	r, do := rulePersonalData, "encrypt the field in the client (docs/field-encryption.md), or remove it"
	if f.Kind.Secret {
		r, do = ruleSecret, "replace these secrets, then store only their hashes, or encrypt the field in the client (docs/field-encryption.md)"
	}
	if f.Path == "_id" || strings.HasSuffix(f.Path, "*") {
		do = "IDs and field names cannot be encrypted: use generated ones, and move the values into an encrypted field (docs/field-encryption.md)"
	}
	k.add(r, finding{fmt.Sprintf("field %q of %s contains unencrypted %s (%s in the sample)", f.Path, collection, f.Kind.Name, display.Plural(f.Values, "value")), do})
}

// sampleBytes ends a part of the sample early if the documents are large.
const sampleBytes = 8 << 20

// sampleFields inspects the first and the last documents by ID. Unlike a random sample, that needs no full
// scan, and it includes the oldest and the newest documents if IDs ascend.
func sampleFields(ctx context.Context, c *client.Collection, n int) ([]sensitive.Finding, error) {
	var scanner sensitive.Scanner
	seen := map[string]bool{}
	for _, opts := range [][]client.ReadOption{{client.Limit((n + 1) / 2)}, {client.Limit((n + 1) / 2), client.Reverse()}} {
		size := 0
		for d, err := range c.Scan(ctx, opts...) {
			if err != nil {
				return nil, err
			}
			if seen[d.ID] || len(seen) == n || size > sampleBytes {
				break
			}
			seen[strings.Clone(d.ID)] = true
			size += len(d.Body())
			scanner.Add(d.ID, d.Body())
		}
	}
	return scanner.Findings(), nil
}
