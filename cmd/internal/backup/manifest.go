package backup

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/txn/hlc"
)

// Copy is a backup's manifest: a file copies/ID.json,
//
//	{"sha256": "…", "copy": {…}}
//
// with the sum of the bytes of "copy". It is written last, so a copy is there as a
// whole or not at all.
type Copy struct {
	Format  int    `json:"format"`
	ID      string `json:"id"`
	Cluster string `json:"cluster"`
	// Time is what the cluster was copied at.
	Time  client.Timestamp `json:"time"`
	Clock time.Time        `json:"clock"` // the same, for people
	// Recovery is the last majority recovery of the cluster before the copy; empty: none.
	Recovery string `json:"recovery,omitempty"`
	// Previous is the copy whose changes this one continues; empty: none.
	Previous string    `json:"previous,omitempty"`
	Began    time.Time `json:"began"`
	Ended    time.Time `json:"ended"`
	// Key is the public part of the key that the files are encrypted with.
	Key         string          `json:"key,omitempty"`
	Settings    client.Settings `json:"settings"`
	Collections []Collection    `json:"collections"`
	// Views is empty below cluster level 4, where system.views is among the collections.
	Views []api.View `json:"views,omitempty"`
	// Plugins lack the values of their secret settings. Their modules are documents of api.PluginRecords.
	Plugins []Plugin `json:"plugins,omitempty"`
	// Dropped are the collections that were dropped since the previous backup, with their last changes.
	Dropped []Collection `json:"dropped,omitempty"`
	// Operations is nil in backups of earlier releases.
	Operations *Operations `json:"operations,omitempty"`
	// Revisions lead from this backup's catalog back to that of the previous one. They are complete
	// after RevisionsFrom; 0: the cluster recorded none.
	Revisions     []api.Revision   `json:"revisions,omitempty"`
	RevisionsFrom client.Timestamp `json:"revisionsFrom,omitempty"`
	// NoAccess is why the cluster's users and roles were left out.
	NoAccess string `json:"noAccess,omitempty"`
	// Access has users with what checks their passwords. Only encrypted copies have it.
	Access *api.AccessState `json:"access,omitempty"`
	// Catalog is what happened to collections since the previous copy, as far as the
	// cluster knows: all of it later than CatalogFrom.
	Catalog     []client.CatalogChange `json:"catalog,omitempty"`
	CatalogFrom client.Timestamp       `json:"catalogFrom,omitempty"`
	// Hold keeps the cluster's history for the next copy.
	Hold *api.RequestID `json:"hold,omitempty"`
	// KeepSeconds is how long Hold was requested for; 0: the default applied, or there is no hold.
	KeepSeconds uint32 `json:"keepSeconds,omitempty"`
	// Private has all of this, encrypted, if there is a key; see private.go.
	Private []byte `json:"private,omitempty"`
}

// What a copy has of a collection.
const (
	Whole   = "whole"   // all documents
	Changes = "changes" // those since the previous copy
	Born    = "born"    // those since the collection was created, after the previous copy
	Lost    = "lost"    // nothing: the collection was dropped, and the cluster did not keep its last changes
)

// VaultOmitted is the Why of a key vault. The backup has its definition, and none of its documents.
const VaultOmitted = "the keys of a key vault are not backed up"

// Collection is a collection in a copy.
type Collection struct {
	ID        uint32           `json:"id"`
	Name      string           `json:"name"`
	CreatedAt client.Timestamp `json:"createdAt"`
	DroppedAt client.Timestamp `json:"droppedAt,omitempty"`
	Options   Options          `json:"options"`
	Indexes   []Index          `json:"indexes,omitempty"`
	Policies  []api.Policy     `json:"policies,omitempty"`
	Audited   client.Audited   `json:"audited,omitempty"`
	Has       string           `json:"has"`
	Why       string           `json:"why,omitempty"` // it is whole again: changes were missing
	Files     []File           `json:"files,omitempty"`
	// Between are, of a collection that is whole, also the changes since the previous
	// copy, if Continues says that they are known: so the moments between are too.
	Continues bool   `json:"continues,omitempty"`
	Between   []File `json:"between,omitempty"`
}

// all are all its files.
func (c *Collection) all() []File { return append(slices.Clip(c.Files), c.Between...) }

// Options are a collection's. The separator may be any bytes, which JSON cannot hold.
type Options struct {
	Separator    []byte     `json:"separator,omitempty"`
	Retention    uint64     `json:"retentionSeconds,omitempty"`
	KeepVersions uint32     `json:"keepVersions,omitempty"`
	Unique       [][]string `json:"unique,omitempty"`

	InsertionOrder  bool   `json:"insertionOrder,omitempty"`
	CappedBytes     uint64 `json:"cappedBytes,omitempty"`
	CappedDocuments uint64 `json:"cappedDocuments,omitempty"`
}

// OptionsOf is the inverse of Options.Client.
func OptionsOf(o client.CollectionOptions) Options {
	out := Options{Separator: []byte(o.Separator), Retention: o.RetentionSeconds, KeepVersions: o.RetentionVersions}
	out.InsertionOrder, out.CappedBytes, out.CappedDocuments = o.InsertionOrder(), o.CappedBytes, o.CappedDocuments
	for _, u := range o.Unique {
		out.Unique = append(out.Unique, u.Fields)
	}
	return out
}

// Client are the options as the client library has them.
func (o Options) Client() client.CollectionOptions {
	out := client.CollectionOptions{Separator: string(o.Separator), RetentionSeconds: o.Retention, RetentionVersions: o.KeepVersions}
	if out.CappedBytes, out.CappedDocuments = o.CappedBytes, o.CappedDocuments; o.InsertionOrder {
		out.Order = client.OrderByInsertion
	}
	for _, fields := range o.Unique {
		out.Unique = append(out.Unique, client.Unique{Fields: fields})
	}
	return out
}

// Sum is what the copy has written: bytes of all its files, and records.
func (c *Copy) Sum() (bytes int64, records uint64) {
	for _, x := range c.every() {
		for _, f := range x.all() {
			bytes, records = bytes+f.Bytes, records+f.Records
		}
	}
	return bytes, records
}

// All says that the copy has all documents, and needs no other copy.
func (c *Copy) All() bool {
	return !slices.ContainsFunc(c.Collections, func(x Collection) bool { return x.Has == Changes && x.DroppedAt == 0 })
}

// every returns the live and the dropped collections.
func (c *Copy) every() []Collection { return slices.Concat(c.Collections, c.Dropped) }

// collection finds a live or a dropped collection; nil: the backup does not know it.
func (c *Copy) collection(id uint32) *Collection {
	// Only collections that were dropped are out of order.
	i, found := slices.BinarySearchFunc(c.Collections, id, func(x Collection, id uint32) int {
		return cmp.Compare(x.ID, id)
	})
	if found {
		return &c.Collections[i]
	}
	for _, list := range [][]Collection{c.Collections, c.Dropped} {
		if i := slices.IndexFunc(list, func(x Collection) bool { return x.ID == id }); i >= 0 {
			return &list[i]
		}
	}
	return nil
}

// byID indexes the live and the dropped collections, for many lookups that may miss. c may be nil.
func (c *Copy) byID() map[uint32]*Collection {
	if c == nil {
		return nil
	}
	all := map[uint32]*Collection{}
	for _, list := range [][]Collection{c.Dropped, c.Collections} {
		for i := range list {
			all[list[i].ID] = &list[i]
		}
	}
	return all
}

const (
	copyFormat    = 1
	privateFormat = 2 // with a part that is encrypted
	viewsFormat   = 3 // with views, plugins, policies, insertion order or unbuilt indexes, which a reader of the others would lose
	copies        = "copies"
	unfinished    = "unfinished.json"
)

func copyName(id string) string { return copies + "/" + id + ".json" }
func dataName(id string, n int) string {
	return fmt.Sprintf("data/%s/%06d", id, n)
}

// copyID names a copy by its time.
func copyID(t client.Timestamp) string {
	return hlc.Timestamp(t).Time().UTC().Format("20060102T150405.000Z")
}

const sealPrefix = `{"sha256":`

type sealed struct {
	SHA256 string          `json:"sha256"`
	Copy   json.RawMessage `json:"copy"`
}

func encodeSealed(v any) ([]byte, error) {
	text, err := json.Marshal(v)
	if err != nil {
		return nil, err
	}
	return seal(text), nil
}

func seal(text []byte) []byte {
	sum := sha256.Sum256(text)
	return fmt.Appendf(nil, sealPrefix+"%q,\"copy\":%s}\n", hex.EncodeToString(sum[:]), text)
}

func decodeSealed(b []byte, v any) error {
	var s sealed
	if err := json.Unmarshal(b, &s); err != nil {
		return fmt.Errorf("it is not a backup manifest: %w", ErrDamaged)
	}
	if !bytes.Equal(seal(s.Copy), b) {
		return fmt.Errorf("its checksum does not match: %w", ErrDamaged)
	}
	var format struct {
		Format int `json:"format"`
	}
	if err := json.Unmarshal(s.Copy, &format); err != nil || format.Format < 1 {
		return fmt.Errorf("it has no format: %w", ErrDamaged)
	}
	if format.Format > viewsFormat {
		return ErrNewer
	}
	if err := json.Unmarshal(s.Copy, v); err != nil {
		return fmt.Errorf("%w: %w", err, ErrDamaged)
	}
	return nil
}

// List reads the manifests of a destination, the oldest copy first. Without their key,
// encrypted copies lack the names and options of their collections.
func List(ctx context.Context, s Store, key *Key) ([]*Copy, error) {
	names, err := s.List(ctx, copies)
	if err != nil {
		return nil, err
	}
	var all []*Copy
	for _, name := range names {
		if !manifestPattern.MatchString(name) {
			continue
		}
		b, err := readAll(ctx, s, name)
		var c *Copy
		if err == nil {
			c, err = decodeCopy(b, key)
		}
		if err == nil && copyName(c.ID) != name {
			err = fmt.Errorf("it is the manifest of the backup %s: %w", c.ID, ErrDamaged)
		}
		if err != nil {
			return nil, &FileError{s.String(), name, err}
		}
		all = append(all, c)
	}
	slices.SortFunc(all, func(a, b *Copy) int { return cmp.Compare(a.Time, b.Time) })
	return all, nil
}

// ErrNone: there is no backup at the destination.
var ErrNone = errors.New("no backups found (idb backup create makes one)")
