package dashboard

import (
	"context"
	"testing/fstest"
	"time"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/migrate"
)

// migrateTime is how long one request drives a migration. Its job goes on, and the page asks again.
const migrateTime = 20 * time.Second

type migrationRequest struct {
	Branch string
	Files  map[string][]byte // by name, as the user has chosen them
	Do     string            // "up", "finish" or "down"
	Number uint64            // the migration to finish, or the last one that stays
}

func (q *migrationRequest) open(db *client.DB) (*migrate.Migrator, []migrate.Migration, error) {
	dir := fstest.MapFS{}
	for name, text := range q.Files {
		dir[name] = &fstest.MapFile{Data: text}
	}
	files, err := migrate.Load(dir, ".")
	return migrate.New(db, migrate.Options{Branch: q.Branch}), files, err
}

func migrations(ctx context.Context, db *client.DB, q migrationRequest) (any, error) {
	m, files, err := q.open(db)
	if err != nil {
		return nil, err
	}
	var all []migrate.Status
	if len(q.Files) == 0 {
		all, err = m.Recorded(ctx)
	} else {
		all, err = m.Status(ctx, files)
	}
	return append([]migrate.Status{}, all...), err
}

func planMigrations(ctx context.Context, db *client.DB, q migrationRequest) (any, error) {
	m, files, err := q.open(db)
	if err != nil {
		return nil, err
	}
	steps, err := m.Plan(ctx, files, migrate.PlanOptions{Samples: 3})
	return append([]migrate.PlannedStep{}, steps...), err
}

// runMigrations can be repeated until it reports done.
func runMigrations(ctx context.Context, db *client.DB, q migrationRequest) (any, error) {
	m, files, err := q.open(db)
	if err != nil {
		return nil, err
	}
	var last *migrate.Event
	ended := []migrate.Event{}
	m.Observe = func(e migrate.Event) {
		if last = &e; e.Ended() {
			ended = append(ended, e)
		}
	}
	slice, cancel := context.WithTimeout(ctx, migrateTime)
	defer cancel()
	switch q.Do {
	case "up":
		_, err = m.Up(slice, files, migrate.UpOptions{})
	case "finish":
		_, err = m.Finish(slice, q.Number)
	case "down":
		_, err = m.DownTo(slice, q.Number)
	default:
		err = api.Refuse(api.CodeBadRequest, "unknown action %q of migrations", q.Do)
	}
	if err != nil && (slice.Err() == nil || last == nil) {
		return nil, err
	}
	return map[string]any{"done": err == nil, "ended": ended, "last": last}, nil
}
