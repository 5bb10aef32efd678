package compliance

import (
	"context"
	"errors"
	"time"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/cmd/internal/backup"
)

// Encryption is the state when the report was created. The cluster keeps no history of it.
type Encryption struct {
	Section
	RequiresTLS bool   `json:"requiresTLS"` // the cluster's setting; nodes can also require it individually
	Nodes       []Node `json:"nodes,omitempty"`
}

// Node is the encryption at rest of one node.
type Node struct {
	Name       string    `json:"name"`
	Encrypted  bool      `json:"encrypted"`
	MasterKey  string    `json:"masterKey,omitempty"` // its ID
	OldestKey  time.Time `json:"oldestKey,omitzero"`  // when the oldest data key in use was created
	PlainBytes uint64    `json:"plainBytes"`
}

// Backups has the current schedule, and the backups of the period.
type Backups struct {
	Section
	Schedule *Schedule `json:"schedule,omitempty"`
	Verified *Verified `json:"verified,omitempty"`
	Backups  []Backup  `json:"backups,omitempty"`
	Damaged  []string  `json:"damaged,omitempty"`
}

// Schedule describes the scheduled backups.
type Schedule struct {
	Destination  string    `json:"destination"`
	EverySeconds uint64    `json:"everySeconds"`
	Encrypted    bool      `json:"encrypted"`
	Last         time.Time `json:"last,omitzero"`
	Failure      string    `json:"failure,omitempty"` // of an attempt since
}

// Verified says which files were verified for the report: those of all backups in the destination.
type Verified struct {
	Destination string `json:"destination"`
	Files       int    `json:"files"`
	Records     int64  `json:"records"` // that were decoded
}

// Backup is one backup.
type Backup struct {
	At        time.Time `json:"at"`
	Full      bool      `json:"full"`
	Encrypted bool      `json:"encrypted"`
	Records   uint64    `json:"records"`
	Bytes     int64     `json:"bytes"`
}

// maxDamaged bounds the damaged files that are named.
const maxDamaged = 100

func (r *Report) readEncryption(ctx context.Context, db Cluster, topology *client.Topology) {
	e := &r.Encryption
	e.RequiresTLS = topology.Settings.OpenPorts == api.OpenPortsRefused
	nodes, err := db.EncryptionStatus(ctx)
	if err != nil {
		e.cannotRead("The state of encryption at rest", err)
	}
	for _, n := range nodes {
		if n.Error != "" {
			e.cannotRead("The state of node "+n.Node, n.Error)
			continue
		}
		node := Node{Name: n.Node, Encrypted: n.Enabled, MasterKey: n.MasterKey, PlainBytes: n.PlainBytes}
		for _, key := range n.Keys { // oldest first
			if node.OldestKey.IsZero() && (key.Active || key.Bytes > 0) {
				node.OldestKey = time.UnixMilli(int64(key.CreatedAt)).UTC()
			}
		}
		e.Nodes = append(e.Nodes, node)
	}
}

func (r *Report) readBackups(ctx context.Context, scheduled *client.CopiesInfo, o Options) {
	b := &r.Backups
	if s := scheduled.Schedule; s.Destination != "" {
		b.Schedule = &Schedule{Destination: s.Destination, EverySeconds: s.EverySeconds, Encrypted: s.Key != "", Failure: scheduled.Failure}
		if scheduled.LastAt != 0 {
			b.Schedule.Last = time.UnixMilli(int64(scheduled.LastAt)).UTC()
		}
	}
	if o.Backups == nil {
		b.gap("No backups were listed or verified (name their folder with --backups).")
		return
	}
	damaged := func(err error) {
		if len(b.Damaged) < maxDamaged {
			b.Damaged = append(b.Damaged, err.Error())
		}
	}
	progress := new(backup.Progress)
	all, files, err := backup.Verify(ctx, o.Backups, o.BackupKey, progress, damaged)
	if errors.Is(err, backup.ErrDamaged) {
		damaged(err)
	}
	if err != nil {
		b.cannotRead("The backups in "+o.Backups.String(), err)
		return
	}
	b.Verified = &Verified{o.Backups.String(), files, progress.Records.Load()}
	unread := 0
	for _, c := range all {
		if at := c.Time.Time(); c.Cluster == r.Cluster && r.Period.contains(at) {
			size, records := c.Sum()
			b.Backups = append(b.Backups, Backup{at, c.All(), c.Key != "", records, size})
			if c.Key != o.BackupKey.Public() {
				unread++
			}
		}
	}
	if len(b.Backups) == 0 {
		b.gap("%s has no backup of this cluster from the period.", o.Backups)
	}
	if unread > 0 {
		b.gap("For %d of the backups, only the checksums were verified. Their documents are read if --key-file matches their encryption.", unread)
	}
}
