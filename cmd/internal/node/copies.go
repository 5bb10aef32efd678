package node

import (
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/cmd/internal/backup"
	"github.com/impossibledb/idb/cmd/internal/health"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router/engine/jobs"
	"github.com/impossibledb/idb/txn/hlc"
)

const (
	// backupCheck is how often the schedule is compared with the time of day, which may jump.
	backupCheck = time.Second
	// copyKeep is the most that the cluster keeps changes for the next copy.
	copyKeep = 240 * time.Hour
	// backupRetry bounds the time until a failed backup is attempted again.
	backupRetry = 5 * time.Minute
)

// backupJob creates the scheduled backups at the placement group's leader, as a client of this node. Its
// checkpoint is a file at the destination, from which the next leader resumes.
type backupJob struct {
	n    *Node
	info *api.CopiesInfo
}

func (n *Node) backupJobs(v *placement.View) []jobs.Job {
	if v.Copies.Schedule.Destination == "" {
		return nil
	}
	return []jobs.Job{backupJob{n, &v.Copies}}
}

func (j backupJob) Spec() jobs.Spec {
	w := j.info.Schedule
	return jobs.Spec{
		ID: "backup", Description: fmt.Sprintf("back up to %s every %s", w.Destination, copySeconds(w.EverySeconds)),
		Groups: jobs.Cluster, Revision: fmt.Sprint(w), Interrupt: true,
	}
}

func (j backupJob) Step(ctx context.Context, run *jobs.Run, _ []byte) ([]byte, bool, error) {
	n, w := j.n, j.info.Schedule
	run.Wait(api.JobIdle, backupCheck)
	now, agreed := n.clocks.agreed.NowAndState()
	if !(local{n}).Leads(0) || n.stopping.Load() || !copyDue(j.info, now, agreed.Majority) {
		return nil, false, nil
	}
	err := n.backUp(ctx, run, w)
	switch every := copySeconds(w.EverySeconds); {
	case jobs.Canceled(ctx):
		run.Wait(api.JobIdle, every)
		return nil, false, nil
	case err != nil:
		run.Wait(api.JobRetrying, min(every, backupRetry))
	}
	return nil, false, err
}

func (j backupJob) Cancel(_ context.Context, info *api.JobInfo) (string, error) {
	if info.State != api.JobRunning {
		return "", api.Refuse(api.CodeBadRequest, "no backup is in progress (idb backup schedule --off ends the schedule)")
	}
	return "the backup is interrupted, and the schedule continues after one interval", nil
}

// copyDue says that a copy has to begin. If the last one is later than the time of day, and that is sure, most
// clocks were wrong when it was made: who waited for its time could wait for years.
func copyDue(c *api.CopiesInfo, now time.Time, sure bool) bool {
	return c.Due(now) <= 0 || sure && time.UnixMilli(int64(c.LastAt)).Sub(now) > 2*hlc.Tolerance
}

// backUp creates one backup and records its outcome in the catalog.
func (n *Node) backUp(ctx context.Context, run *jobs.Run, w api.CopySchedule) error {
	done := placement.Copied{Destination: w.Destination, Node: n.self, Time: uint64(n.clocks.agreed.Now().UnixMilli())}
	made, err := n.copyOnce(ctx, run, w)
	switch {
	case ctx.Err() != nil, errors.Is(err, backup.ErrInUse):
		return errors.Join(err, ctx.Err()) // it is another's turn
	case err != nil:
		done.Failure = err.Error()
		n.log.Error("scheduled backup failed", "destination", w.Destination, "error", err)
	default:
		// Timestamps may be ahead of the time of day, by which the next copy is due.
		done.At = uint64(min(made.Time.Millis(), n.clocks.agreed.Now().UnixMilli()))
		n.log.Info("scheduled backup completed", "destination", w.Destination, "as_of", made.Clock, "took", made.Ended.Sub(made.Began).Round(time.Millisecond))
	}
	if _, told := n.places.Propose(ctx, placement.Command{Copied: &done}); told != nil {
		return told // the copy is there; the next one is made sooner than it has to be
	}
	if err == nil && w.KeepSeconds != 0 {
		n.expireCopies(ctx, w, done)
	}
	return err
}

// expireCopies removes the copies that are old enough. If that fails, the last one counts all the same.
func (n *Node) expireCopies(ctx context.Context, w api.CopySchedule, done placement.Copied) {
	store, err := n.cfg.Copies(w.Destination)
	if err == nil {
		_, err = backup.Expire(ctx, store, hlc.EndOf(time.UnixMilli(int64(done.Time)).Add(-copySeconds(w.KeepSeconds))))
	}
	if err == nil || ctx.Err() != nil || errors.Is(err, backup.ErrInUse) {
		return // or after the next copy
	}
	n.log.Error("expired backups were not deleted", "destination", w.Destination, "error", err)
	done.At, done.Failure = 0, "the backup was created, but expired ones cannot be deleted: "+err.Error()
	_, _ = n.places.Propose(ctx, placement.Command{Copied: &done})
}

func copySeconds(s uint64) time.Duration { return time.Duration(min(s, 1<<32)) * time.Second }

func (n *Node) copyOnce(ctx context.Context, run *jobs.Run, w api.CopySchedule) (*backup.Copy, error) {
	key, err := n.copyKey(w.Key)
	if err != nil {
		return nil, err
	}
	store, err := n.cfg.Copies(w.Destination)
	if err != nil {
		return nil, err
	}
	all, err := backup.List(ctx, store, key)
	if err != nil {
		return nil, err
	}
	now, every := n.clocks.agreed.Now(), time.Duration(w.EverySeconds)*time.Second
	full := w.FullSeconds != 0
	for _, c := range all {
		if full && c.All() && now.Sub(c.Clock) < copySeconds(w.FullSeconds) {
			full = false
		}
	}
	db, err := n.own.get(ctx)
	if err != nil {
		return nil, err
	}
	progress := new(backup.Progress)
	made, err := backup.Create(ctx, backup.Cluster{DB: db}, store, backup.CreateOptions{
		Key: key, Full: full, Keep: min(2*every+time.Hour, copyKeep),
		// A schedule that has already used this destination lost its key by a deliberate change.
		AllowUnencrypted: n.places.View().Copies.LastAt != 0,
		Progress:         progress,
		Yield: func(ctx context.Context) {
			run.Progress(uint64(progress.Records.Load()), 0)
			run.Yield(ctx)
		},
		Say: func(format string, args ...any) { n.log.Info("backup: " + fmt.Sprintf(format, args...)) },
	})
	if errors.Is(err, backup.ErrEncrypted) {
		return nil, fmt.Errorf("%s; give it the key, or end the encryption with idb backup create %s --unencrypted",
			health.ScheduleLacksKey, w.Destination)
	}
	return made, err
}

// copyKey is this node's key, which has to be the one that the schedule wants.
func (n *Node) copyKey(public string) (*backup.Key, error) {
	if public == "" {
		return nil, nil
	}
	if n.cfg.BackupKeyFile == "" {
		return nil, fmt.Errorf("node %s has no backup key, and the schedule encrypts for %s (set backup-key-file on every node)", n.self, public)
	}
	f, err := os.Open(n.cfg.BackupKeyFile)
	if err != nil {
		return nil, fmt.Errorf("node %s: backup-key-file cannot be read: %w", n.self, err)
	}
	defer f.Close()
	key, err := backup.ParseKey(f)
	if err != nil {
		return nil, fmt.Errorf("node %s: backup-key-file: %w", n.self, err)
	}
	if key.Public() != public {
		return nil, fmt.Errorf("node %s: the key in backup-key-file is for %s, and the schedule encrypts for %s", n.self, key.Public(), public)
	}
	return key, nil
}
