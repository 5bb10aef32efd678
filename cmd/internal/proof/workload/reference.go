package workload

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/reference"
	"github.com/impossibledb/idb/cmd/internal/proof/history"
)

// references writes and deletes a few documents of three collections that reference each other:
//
//	players.team  → teams    cascade
//	notes.about   → players  set null, in an array
//	notes.pin     → teams    restrict
//	notes.sponsor → teams    restrict; it is added and dropped during the run
//
// At no commit timestamp does a reference dangle. Clients never delete a player, so each delete of one must
// have the timestamp of its team's.
type references struct {
	*scratch
	versions []linkedVersion // at rest, in commit order
}

// linked is a document of any of the collections.
type linked struct {
	Team    string    `idb:"team,omitempty"`
	About   []*string `idb:"about,omitempty"`
	Pin     string    `idb:"pin,omitempty"`
	Sponsor string    `idb:"sponsor,omitempty"`
}

// targets returns the IDs that the permanent references require.
func (d *linked) targets() []string {
	all := []string{d.Team, d.Pin}
	for _, id := range d.About {
		if id != nil {
			all = append(all, *id)
		}
	}
	return slices.DeleteFunc(all, func(id string) bool { return id == "" })
}

type linkedVersion struct {
	id   string // begins with the name of its collection
	at   client.Timestamp
	body *linked // nil: a delete
}

const teams, players, notes = "teams", "players", "notes"

func newReferences(o Options) Workload {
	o.Tolerate = append(slices.Clip(o.Tolerate), api.CodeReferenceViolation, api.CodeNotFound, api.CodeTxnConflict, api.CodeTxnAborted)
	return &references{scratch: newScratch("reference", o, teams, players, notes)}
}

func (w *references) sponsor() client.Reference {
	return client.Reference{Field: "sponsor", To: w.full(teams)}
}

func (w *references) Setup(ctx context.Context, db *client.DB) error {
	if err := w.scratch.Setup(ctx, db); err != nil {
		return err
	}
	all := []struct {
		from string
		client.Reference
	}{
		{players, client.Reference{Field: "team", To: w.full(teams), OnDelete: client.Cascade}},
		{notes, client.Reference{Field: "about", To: w.full(players), OnDelete: client.SetNull}},
		{notes, client.Reference{Field: "pin", To: w.full(teams)}},
		{notes, w.sponsor()},
	}
	for _, r := range all {
		if err := db.Collection(w.full(r.from)).AddReference(ctx, r.Reference); err != nil {
			return fmt.Errorf("workload %s: %w", w.name, err)
		}
	}
	return nil
}

func (w *references) id(rng *rand.Rand, collection string) string {
	return fmt.Sprint(collection, rng.IntN(w.o.Documents))
}

// linkedWrite is a put, an upsert or, with neither, a delete.
type linkedWrite struct {
	collection, id string
	put            *linked
	upsert         any
}

func (w *references) draw(rng *rand.Rand) linkedWrite {
	on := func(collection string, put *linked, upsert any) linkedWrite {
		return linkedWrite{w.full(collection), w.id(rng, collection), put, upsert}
	}
	switch n := rng.IntN(100); {
	case n < 22:
		return on(teams, &linked{}, nil)
	case n < 40:
		return on(teams, nil, nil)
	case n < 58:
		return on(players, &linked{Team: w.id(rng, teams)}, nil)
	case n < 70:
		return on(players, nil, client.Set("team", w.id(rng, teams)))
	case n < 84:
		return on(notes, &linked{About: []*string{new(w.id(rng, players)), new(w.id(rng, players))}}, nil)
	case n < 88:
		return on(notes, &linked{Pin: w.id(rng, teams)}, nil)
	case n < 92:
		return on(notes, nil, client.Set("sponsor", w.id(rng, teams)))
	}
	return on(notes, nil, nil)
}

func (w *references) Client(s Session) Step {
	return func(ctx context.Context) history.Outcome {
		var err error
		switch x, n := w.draw(s.Rng), s.Rng.IntN(100); {
		case n < 2:
			err = w.toggleSponsor(ctx, s.DB)
		case n < 10:
			err = w.checkSponsor(ctx, s.other())
		case n < 50:
			return w.transaction(ctx, s, x)
		case x.put != nil:
			_, err = s.DB.Collection(x.collection).Put(ctx, x.id, x.put)
		case x.upsert != nil:
			_, err = s.DB.Collection(x.collection).Upsert(ctx, x.id, x.upsert)
		default:
			_, err = s.DB.Collection(x.collection).Delete(ctx, x.id)
		}
		if err == nil || isReferenceAnswer(err) {
			return history.Done
		}
		return w.outcome("reference", err)
	}
}

func isReferenceAnswer(err error) bool {
	return errors.Is(err, client.ErrReferenceViolation) || errors.Is(err, client.ErrNotFound)
}

func (w *references) transaction(ctx context.Context, s Session, first linkedWrite) history.Outcome {
	writes := []linkedWrite{first}
	for range s.Rng.IntN(3) {
		writes = append(writes, w.draw(s.Rng))
	}
	lock := s.Rng.IntN(4) == 0
	r := w.transact(ctx, s, fateOf(s), "reference", func(ctx context.Context, a *attempt) (err error) {
		if lock {
			if _, err := a.tx.Collection(first.collection).GetForUpdate(ctx, first.id); err != nil && !errors.Is(err, client.ErrNotFound) {
				return err
			}
		}
		for _, x := range writes {
			switch c := a.tx.Collection(x.collection); {
			case err != nil:
			case x.put != nil:
				err = c.Put(x.id, x.put)
			case x.upsert != nil:
				err = c.Upsert(x.id, x.upsert)
			default:
				err = c.Delete(x.id)
			}
		}
		return err
	})
	if isReferenceAnswer(r.Err) {
		return history.Done
	}
	return r.Outcome
}

func (w *references) toggleSponsor(ctx context.Context, db *client.DB) error {
	c := db.Collection(w.full(notes))
	all, err := c.References(ctx)
	switch r := reference.Find(all, "sponsor"); {
	case err != nil:
		return err
	case r != nil && r.State == reference.Valid:
		return c.DropReference(ctx, "sponsor")
	}
	return c.AddReference(ctx, w.sponsor())
}

// checkSponsor searches for dangling values. There must be none if the reference was valid all the while.
func (w *references) checkSponsor(ctx context.Context, db *client.DB) error {
	c := db.Collection(w.full(notes))
	before, err := c.Policies(ctx)
	if err != nil {
		return err
	}
	policy := api.FindPolicy(before, api.PolicyReferences)
	all, _ := reference.Decode(policy.Body)
	if r := reference.Find(all, "sponsor"); r == nil || r.State != reference.Valid {
		return nil
	}
	for d, err := range c.DanglingValues(ctx, w.sponsor()) {
		if err != nil {
			return err
		}
		after, err := c.Policies(ctx)
		if err == nil && api.FindPolicy(after, api.PolicyReferences).Version == policy.Version {
			w.anomaly("dangling reference", "%s has the sponsor %s, which does not exist, and the reference is valid", d.ID, d.Value)
		}
		return err
	}
	return nil
}

func (w *references) Final(ctx context.Context, db *client.DB) error {
	w.versions = nil
	for _, collection := range []string{teams, players, notes} {
		for i := range w.o.Documents {
			id := fmt.Sprint(collection, i)
			for d, err := range db.Collection(w.full(collection)).History(ctx, id) {
				if errors.Is(err, client.ErrNotFound) {
					break
				}
				var body *linked
				if err == nil && !d.Deleted {
					body = new(linked)
					err = d.Decode(body)
				}
				if err != nil {
					return fmt.Errorf("workload %s: the history of %s: %w", w.name, id, err)
				}
				w.versions = append(w.versions, linkedVersion{id, d.UpdatedAt, body})
			}
		}
	}
	slices.SortStableFunc(w.versions, func(a, b linkedVersion) int { return cmp.Compare(a.at, b.at) })
	return w.checkSponsor(ctx, db)
}

func (w *references) Judge() []history.Verdict {
	verdict := history.Verdict{Checker: "references"}
	found := func(name, format string, args ...any) {
		verdict.Anomalies = append(verdict.Anomalies, history.Anomaly{Name: name, Text: fmt.Sprintf(format, args...)})
	}
	state, cascades := map[string]*linked{}, 0
	for rest := w.versions; len(rest) > 0 && len(verdict.Anomalies) == 0; {
		at, before := rest[0].at, maps.Clone(state)
		for ; len(rest) > 0 && rest[0].at == at; rest = rest[1:] {
			state[rest[0].id] = rest[0].body
		}
		for _, id := range slices.Sorted(maps.Keys(state)) {
			if was := before[id]; state[id] == nil && was != nil && was.Team != "" {
				if cascades++; state[was.Team] != nil {
					found("cascade without a cause", "%s was deleted at %d, and its team %s was not", id, at, was.Team)
				}
			}
			for _, target := range cmp.Or(state[id], new(linked)).targets() {
				if state[target] == nil {
					found("dangling reference", "at %d, %s references %s, which does not exist", at, id, target)
				}
			}
		}
	}
	verdict.Judged = fmt.Sprintf("%d versions, %d of them cascaded deletes", len(w.versions), cascades)
	return []history.Verdict{verdict, w.answers()}
}

// Cleanup drops the referencing collections before their targets.
func (w *references) Cleanup(ctx context.Context, db *client.DB) error {
	for _, collection := range []string{notes, players, teams} {
		if err := db.DropCollection(ctx, w.full(collection)); err != nil && !errors.Is(err, client.ErrCollectionNotFound) {
			return fmt.Errorf("workload %s: %w", w.name, err)
		}
	}
	return nil
}
