package client

import (
	"context"
	"crypto/rand"
	"crypto/sha256"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/certs"
)

// The procedures of this file need a connection to each of two clusters, as an administrator.

// linkPoll is the pause between two requests for the position of a link.
const linkPoll = 50 * time.Millisecond

// LinkFrom makes this cluster pull the changes of source, and fills in spec.Source. If the source has users,
// it gets one for the link, with a random password and a role that may only replicate. The link uses TLS
// and trusts the CA as the connection to source does. Its addresses are those that the source's nodes
// advertise, unless spec.Source has some.
//
// If spec.Source has a client certificate that names a user of the source, the link logs in as that user instead.
//
// Repeating the call for an equal link updates its addresses and replaces its user.
func (db *DB) LinkFrom(ctx context.Context, source *DB, name string, spec LinkSpec) error {
	if _, err := source.sourceStatus(ctx); err != nil {
		return err
	}
	if err := source.describeSource(ctx, &spec.Source); err != nil {
		return err
	}
	target, err := db.Links(ctx)
	if err != nil {
		return err
	}
	// Each attempt has its own user, so a failed one leaves a running link as it is.
	prefix := linkUserPrefix(target.Cluster, name)
	if err := source.createLinkUser(ctx, prefix+strings.ToLower(rand.Text()[:6]), &spec); err != nil {
		return err
	}
	user := spec.Source.User
	if err := db.CreateLink(ctx, name, spec); err != nil {
		if user != "" && !errors.Is(err, ErrOutcomeUnknown) {
			_ = source.dropLinkUsers(ctx, user, "") // otherwise the next attempt does
		}
		return err
	}
	return source.dropLinkUsers(ctx, prefix, user)
}

// Unlink drops a link, and the user that LinkFrom has created for it at source. Neither has to exist.
func (db *DB) Unlink(ctx context.Context, source *DB, name string) error {
	status, err := db.Links(ctx)
	if err != nil {
		return err
	}
	other, err := source.sourceStatus(ctx)
	if err != nil {
		return err
	}
	for _, link := range status.Links {
		if link.Name == name && link.SourceCluster == other.Cluster {
			if err := db.DropLink(ctx, name); err != nil {
				return err
			}
		}
	}
	return source.dropLinkUsers(ctx, linkUserPrefix(status.Cluster, name), "")
}

// sourceStatus is Links, with an error that names the version of a cluster that has no links.
func (db *DB) sourceStatus(ctx context.Context) (*LinkStatus, error) {
	status, err := db.Links(ctx)
	if e, ok := asError(err); ok && e.Code == api.CodeUnsupported {
		if node, statusErr := db.NodeStatus(ctx); statusErr == nil {
			return nil, refused(api.CodeLinkConnection, "link", "", "", "the cluster at %s runs version %s, and cannot be linked yet (upgrade it, then run idb cluster finalize): %s",
				node.Node.ClientAddr, node.Version, e.Message)
		}
	}
	return status, err
}

// describeSource fills in how another cluster connects to this one.
func (db *DB) describeSource(ctx context.Context, s *LinkSource) error {
	s.TLS = s.TLS || db.encrypted
	if s.CA == "" && db.caFile != "" {
		pem, err := os.ReadFile(db.caFile)
		if err != nil {
			return fmt.Errorf("client: the CA certificate: %w", err)
		}
		s.CA = string(pem)
	}
	if len(s.Addresses) > 0 {
		return nil
	}
	topology, err := db.Topology(ctx)
	if err != nil {
		return err
	}
	for _, node := range topology.Nodes {
		s.Addresses = append(s.Addresses, node.ClientAddr)
	}
	return nil
}

// linkUserPrefix begins the names of the users and roles of one link. Targets may use the same link name.
func linkUserPrefix(target, name string) string {
	sum := sha256.Sum256([]byte(target + "/" + name))
	return fmt.Sprintf("link-%.60s-%x-", name, sum[:4])
}

// createLinkUser creates a user and a role of one name, and puts the credentials into spec. A cluster without
// users needs none, nor does a link whose certificate names a user.
func (db *DB) createLinkUser(ctx context.Context, name string, spec *LinkSpec) error {
	users, _, err := db.Users(ctx)
	if err != nil || len(users) == 0 {
		return err
	}
	store, err := certs.Presenting("", spec.Source.Cert, spec.Source.Key)
	if err != nil {
		return refused(api.CodeBadRequest, "link", "", "", "%v", err)
	}
	if certified := store.Own().Client; slices.ContainsFunc(users, func(u User) bool { return u.Name == certified }) {
		return nil
	}
	role := Role{Name: name, Grants: []Grant{{Rights: api.RightReplicate, On: "*"}}}
	if spec.Users {
		role.Grants[0].Rights |= api.RightUsers
	}
	if !spec.All {
		role.Grants = nil
		for _, c := range spec.Collections {
			role.Grants = append(role.Grants, Grant{Rights: api.RightReplicate, On: c.Name})
		}
	}
	if err := db.SetRole(ctx, role); err != nil {
		return err
	}
	spec.Source.User, spec.Source.Password = name, rand.Text()
	return db.CreateUser(ctx, name, spec.Source.Password, name)
}

// dropLinkUsers drops the users and roles whose names have a prefix, except one.
func (db *DB) dropLinkUsers(ctx context.Context, prefix, except string) error {
	users, roles, err := db.Users(ctx)
	for _, user := range users {
		if err == nil && strings.HasPrefix(user.Name, prefix) && user.Name != except {
			err = db.DropUser(ctx, user.Name)
		}
	}
	for _, role := range roles {
		if err == nil && strings.HasPrefix(role.Name, prefix) && role.Name != except {
			err = db.DropRole(ctx, role.Name)
		}
	}
	return err
}

// AwaitLink waits until a link has applied or parked every write that source had acknowledged before the call.
func (db *DB) AwaitLink(ctx context.Context, source *DB, name string) (*LinkInfo, error) {
	status, err := source.sourceStatus(ctx)
	if err != nil {
		return nil, err
	}
	return db.awaitLink(ctx, name, status.Cluster, Timestamp(status.Time))
}

func (db *DB) awaitLink(ctx context.Context, name, source string, until Timestamp) (*LinkInfo, error) {
	const op = "await link"
	for state := "unknown"; ; {
		link, err := db.Link(ctx, name)
		switch {
		case err != nil && ctx.Err() != nil:
			e := refused(api.CodeTimeout, op, "", "", "link %s has not caught up; its state is %s", name, state)
			e.causes = append(e.causes, ctx.Err())
			return nil, e
		case err != nil:
			return nil, err
		case link.SourceCluster != source:
			return nil, refused(api.CodeLinkRejected, op, "", "", "the source of link %s is cluster %s, not %s", name, link.SourceCluster, source)
		case Timestamp(link.Applied) >= until:
			return link, nil
		case link.State == api.LinkPaused:
			return nil, refused(api.CodeLinkRejected, op, "", "", "link %s is paused (resume it)", name)
		case link.State == api.LinkPromoting || link.State == api.LinkPromoted:
			return nil, refused(api.CodeLinkRejected, op, "", "", "link %s has ended with a promotion (see idb link status)", name)
		}
		state = strings.TrimSuffix(link.State+": "+link.Error, ": ")
		select {
		case <-time.After(linkPoll):
		case <-ctx.Done():
		}
	}
}

// SwitchoverOptions configure Switchover. The zero value works.
type SwitchoverOptions struct {
	// Addresses are those at which the former primary reaches this cluster. Empty: what its nodes advertise.
	Addresses []string
	// Cert and Key are the client certificate that the former primary presents to this cluster, and its key, in PEM.
	Cert, Key string
	// IgnoreWarnings proceeds although the link reports data that it does not replicate, and compares no documents.
	IgnoreWarnings bool
}

// Switchover makes this standby the primary, and primary its standby, over a link of the same name. No
// acknowledged write is lost. For about one lag, both clusters reject writes. After an interruption, repeat it.
func (db *DB) Switchover(ctx context.Context, primary *DB, name string, o SwitchoverOptions) error {
	// Whatever can be known to fail must do so while the primary still accepts writes.
	if _, err := certs.Presenting("", o.Cert, o.Key); err != nil {
		return refused(api.CodeBadRequest, "switchover", "", "", "%v", err)
	}
	link, err := db.Link(ctx, name)
	if err != nil {
		return err
	}
	if link.State == api.LinkPromoting || link.State == api.LinkPromoted {
		err = db.resumeSwitchover(ctx, primary, link)
	} else {
		err = db.takeOver(ctx, primary, name, o)
	}
	if err != nil {
		return err
	}
	reverse := link.Spec
	reverse.SourceName, reverse.TargetName = reverse.TargetName, reverse.SourceName
	reverse.Source = LinkSource{Addresses: o.Addresses, Cert: o.Cert, Key: o.Key}
	if err := primary.LinkFrom(ctx, db, name, reverse); err != nil {
		return fmt.Errorf("the standby is now the primary, but the former primary may not follow it (repeat the switchover): %w", err)
	}
	return nil
}

// takeOver demotes the primary, and promotes this standby once it has the last write.
func (db *DB) takeOver(ctx context.Context, primary *DB, name string, o SwitchoverOptions) error {
	if err := primary.awaitUniqueIndexes(ctx); err != nil {
		return err
	}
	link, err := db.AwaitLink(ctx, primary, name)
	if err == nil {
		err = checkStandby(link, o)
	}
	if err == nil && !o.IgnoreWarnings {
		err = db.compareWithPrimary(ctx, name)
	}
	if err == nil {
		err = primary.awaitTriggers(ctx, triggerLag, o)
	}
	if err != nil {
		return err
	}
	var fence Timestamp
	if _, err = primary.Demote(ctx); err == nil {
		err = primary.awaitTriggers(ctx, 0, o)
	}
	if err == nil {
		fence, err = primary.Demote(ctx) // follows their writes
	}
	if err == nil {
		link, err = db.awaitLink(ctx, name, link.SourceCluster, fence)
	}
	if err == nil {
		err = checkStandby(link, o)
	}
	var copied bool
	if err == nil && !link.Spec.Exact {
		copied, err = db.copyMigrationRecords(ctx, primary)
	}
	if err == nil {
		err = db.Promote(ctx)
	}
	if err != nil {
		return fmt.Errorf("%w; both clusters may be read-only now: repeat the switchover, or promote one of them", err)
	}
	if !copied {
		return nil
	}
	if _, err := db.Collection(api.MigrationRecords).Put(ctx, api.PromotionRecord, D{"verified": true}); err != nil {
		return fmt.Errorf("the standby is now the primary (repeat the switchover, then see idb migrate up): %w", err)
	}
	return nil
}

// awaitUniqueIndexes waits for their builds, before which a standby does not get them. A demotion would wait too, but
// while it rejects writes.
func (db *DB) awaitUniqueIndexes(ctx context.Context) error {
	all, err := db.Describe(ctx, api.DescribeRequest{Indexes: true})
	if err != nil && !failedWith(err, api.CodeNotAllowed) {
		return err
	}
	for _, d := range all {
		for _, x := range d.Indexes {
			if !x.Spec.Unique || len(x.Building) == 0 {
				continue
			}
			_ = db.Collection(d.Collection.Name).AwaitIndex(ctx, x.Spec.Name) // it may fail, or be dropped
			if ctx.Err() != nil {
				return refused(api.CodeTimeout, "switchover", d.Collection.Name, "", "the primary is still building the unique index %s", x.Spec.Name)
			}
		}
	}
	return nil
}

// triggerLag is the backlog of triggers below which a switchover demotes the primary.
const triggerLag = time.Second

// awaitTriggers waits until no trigger is further behind than a lag. No other cluster would run it for those changes.
func (db *DB) awaitTriggers(ctx context.Context, lag time.Duration, o SwitchoverOptions) error {
	for previous := uint64(0); ; {
		plugins, err := db.Plugins(ctx)
		if err != nil {
			return err
		}
		processed, behind := uint64(0), false
		for _, p := range plugins {
			for _, t := range p.Triggers {
				processed += t.Processed
				isStopped := t.State == api.TriggerFailing || t.State == api.TriggerDisabled
				if isStopped && t.LagMillis > 0 && !o.IgnoreWarnings {
					const problem = "the trigger %s of plugin %s is %s, and has changes that the standby would not process (--ignore-warnings proceeds)"
					return refused(api.CodeLinkRejected, "switchover", "", "", problem, t.Name, p.Name, t.State)
				}
				behind = behind || t.State == api.TriggerActive && (t.Error != "" || t.LagMillis > uint64(lag.Milliseconds()))
			}
		}
		if !behind && (lag > 0 || processed == previous) { // one trigger may just have fired another
			return nil
		}
		previous = processed
		select {
		case <-time.After(linkPoll):
		case <-ctx.Done():
		}
	}
}

// resumeSwitchover completes the promotion of an exact standby. If the former primary is writable, or this cluster was
// demoted since, the link has ended for another reason, and a reverse link would set acknowledged writes aside.
func (db *DB) resumeSwitchover(ctx context.Context, primary *DB, link *LinkInfo) error {
	other, err := primary.sourceStatus(ctx)
	if err != nil {
		return err
	}
	own, err := db.Links(ctx)
	if err != nil {
		return err
	}
	if other.Cluster != link.SourceCluster || !other.Standby || own.Standby && link.State == api.LinkPromoted {
		const advice = "run idb link create --standby at the cluster that is to be the standby"
		return refused(api.CodeLinkRejected, "switchover", "", "", "link %s has ended with a promotion (%s)", link.Name, advice)
	}
	return db.Promote(ctx)
}

// compareWithPrimary returns an error if a standby has other documents than its primary.
func (db *DB) compareWithPrimary(ctx context.Context, name string) error {
	status, err := db.Links(ctx)
	if err != nil || !status.Standby { // an interrupted switchover has promoted it
		return err
	}
	for page, err := range db.VerifyLink(ctx, name) {
		if err != nil {
			return fmt.Errorf("the switchover cannot compare the clusters (--ignore-warnings proceeds without that): %w", err)
		}
		if len(page.Differences) > 0 {
			const advice = "idb link verify lists them; --ignore-warnings proceeds"
			return refused(api.CodeLinkRejected, "switchover", "", "", "the standby of link %s has other documents than its primary (%s)", name, advice)
		}
	}
	return nil
}

// copyMigrationRecords gives a standby the primary's records of migrations, which a merging link does not
// replicate. It reports whether they are known to be complete.
func (db *DB) copyMigrationRecords(ctx context.Context, primary *DB) (complete bool, err error) {
	status, err := db.Links(ctx)
	if err != nil || !status.Standby { // a promoted cluster may have newer records
		return false, err
	}
	var promotion struct {
		Verified bool `idb:"verified"`
	}
	err = primary.Collection(api.MigrationRecords).GetInto(ctx, api.PromotionRecord, &promotion)
	switch {
	case errors.Is(err, ErrNotFound):
	case failedWith(err, api.CodeNotAllowed):
		return false, nil
	case err != nil || !promotion.Verified:
		return false, err
	}
	all, err := primary.Collections(ctx)
	if err != nil {
		return false, err
	}
	for _, c := range all {
		if !strings.HasPrefix(c.Name, api.MigrationRecords) {
			continue
		}
		if err := db.copyRecords(ctx, primary.Collection(c.Name), c.Name); err != nil {
			return false, err
		}
	}
	return true, nil
}

// copyRecords replaces the documents of a small collection with those of another cluster, in one transaction.
func (db *DB) copyRecords(ctx context.Context, source *Collection, name string) error {
	records := map[string]Raw{}
	for d, err := range source.Scan(ctx) {
		if err != nil {
			return err
		}
		records[d.ID] = d.Body()
	}
	_, err := db.CreateCollection(ctx, name, CollectionOptions{})
	if err != nil && !failedWith(err, api.CodeCollectionExists) {
		return err
	}
	return db.Transact(ctx, func(tx *Tx) error {
		target := tx.Collection(name)
		for d, err := range target.Scan(ctx) {
			if err == nil && records[d.ID] == nil {
				err = target.Delete(d.ID)
			}
			if err != nil {
				return err
			}
		}
		for id, body := range records {
			if err := target.Put(id, body); err != nil {
				return err
			}
		}
		return nil
	})
}

func failedWith(err error, code api.Code) bool {
	e, ok := errors.AsType[*Error](err)
	return ok && e.Code == code
}

// checkStandby rejects a link whose target would lack some of the source's data.
func checkStandby(link *LinkInfo, o SwitchoverOptions) error {
	filtered := slices.ContainsFunc(link.Spec.Collections, func(c api.LinkCollection) bool { return len(c.Filter) > 0 })
	var problem string
	switch {
	case !link.Spec.Standby:
		problem = "was not created for a standby"
	case link.Parked > 0 && !link.Spec.Exact:
		problem = fmt.Sprintf("has %d parked changes (see idb link parked)", link.Parked)
	case (!link.Spec.All || filtered) && !o.IgnoreWarnings:
		problem = "does not replicate everything (--ignore-warnings proceeds): it names its collections, or has a filter"
	case len(link.Warnings) > 0 && !o.IgnoreWarnings:
		problem = "does not replicate everything (--ignore-warnings proceeds): " + strings.Join(link.Warnings, "; ")
	default:
		return nil
	}
	return refused(api.CodeLinkRejected, "switchover", "", "", "link %s %s", link.Name, problem)
}
