package cdc

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/audit"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/router/engine"
)

// A dead letter is a document of api.ConsumerRecords, named after its event. It has the whole event if that
// fits, so it outlives the collection's history.

const (
	// maxDeadLetters stops a sink whose destination rejects everything.
	maxDeadLetters = 10_000
	// letterPage and letterPageBytes end a page of dead letters.
	letterPage      = 100
	letterPageBytes = 1 << 20
)

func (c *consumer) lettersPrefix() string { return c.prefix() + "dead/" }

func (c *consumer) countLetters(ctx context.Context) (uint64, error) {
	reply, err := engine.RetryRead(ctx, func() (*api.CountReply, *api.Error) {
		return c.e.NewSession(nil).Count(ctx, &api.CountRequest{Collection: api.ConsumerRecords, Prefix: c.lettersPrefix()})
	})
	return reply.Count, err
}

// storeLetters stores the rejected events of a batch. Repeating it has no further effect.
func (c *consumer) storeLetters(ctx context.Context, batch []*SinkEvent) error {
	var items []api.WriteItem
	for _, e := range batch {
		if e.Rejected == "" {
			continue
		}
		letter := api.DeadLetter{ID: e.ID, Event: e.FeedEvent, Snapshot: e.Snapshot, Error: audit.Clean(e.Rejected, 500)}
		if len(e.Was.Body) > 0 && int64(len(e.Doc.Body)+len(e.Was.Body)) > c.e.MaxDocument()/2 {
			letter.Event.Was.Body, letter.Event.Cut = nil, true // the letter must fit into a document
		}
		body := encodeLetter(&letter)
		if int64(len(body)) > c.e.MaxDocument() {
			letter.Event.Doc.Body = nil
			letter.Error += " (the document is too large for a dead letter, so it is omitted and cannot be retried)"
			body = encodeLetter(&letter)
		}
		items = append(items, api.WriteItem{Op: api.OpPut, ID: c.lettersPrefix() + e.ID, Body: body})
	}
	if len(items) == 0 {
		return nil
	}
	stored, err := c.countLetters(ctx)
	if err != nil {
		return err
	}
	if stored >= maxDeadLetters {
		return fmt.Errorf("the sink has %d dead letters, which is the limit (retry or discard them with idb sink dead-letters)", stored)
	}
	return c.writeLetters(ctx, items)
}

func encodeLetter(letter *api.DeadLetter) doc.Raw {
	return engine.Object("letter", doc.AppendBytes(nil, api.Append(nil, letter)))
}

// DecodeLetter reads a stored dead letter.
func DecodeLetter(body doc.Raw) (letter api.DeadLetter, err error) {
	value, _ := doc.Field(body, "letter")
	encoded, _ := value.Bytes()
	err = api.Decode(slices.Clone(encoded), &letter)
	return letter, err
}

func (c *consumer) writeLetters(ctx context.Context, items []api.WriteItem) error {
	for some := range slices.Chunk(items, letterPage) {
		results, err := c.e.Own().WriteEach(ctx, api.ConsumerRecords, some...)
		if err != nil {
			return err
		}
		for _, r := range results {
			if r.Error != nil && r.Error.Code != api.CodeNotFound {
				return r.Error
			}
		}
	}
	return nil
}

// deadLetters lists, retries or discards one page of a sink's dead letters.
func deadLetters(ctx context.Context, s *engine.Session, c *consumer, req *api.ConsumersRequest) (*api.ConsumersReply, error) {
	if e := s.Engine().Auth.RecordRead(s.Principal(), api.KindConsumers, &api.WatchRequest{Collection: c.collection()}); e != nil {
		return nil, e
	}
	reply, err := c.readLetters(ctx, req.After)
	if err != nil || req.Action == api.ConsumersListLetters || len(reply.DeadLetters) == 0 {
		return reply, err
	}
	action := "discard dead letters"
	if req.Action == api.ConsumersRetryLetters {
		action = "retry dead letters"
		if err := c.retryLetters(ctx, reply.DeadLetters); err != nil {
			return nil, err
		}
	}
	var deletes []api.WriteItem
	for _, letter := range reply.DeadLetters {
		if letter.Error == "" || req.Action == api.ConsumersDiscardLetters {
			deletes = append(deletes, api.WriteItem{Op: api.OpDelete, ID: c.lettersPrefix() + letter.ID})
		}
	}
	s.Engine().Auth.RecordEvent(audit.Record{Kind: audit.Admin, By: s.Engine().Auth.Actor(s.Principal()), Action: action, Collection: c.collection(), Detail: c.Name})
	return reply, c.writeLetters(ctx, deletes)
}

func (c *consumer) readLetters(ctx context.Context, after string) (*api.ConsumersReply, error) {
	filter, err := doc.Form2.Marshal(map[string]any{"_id": map[string]any{"$gt": c.lettersPrefix() + after}})
	if err != nil {
		return nil, api.Refuse(api.CodeBadCursor, "sink %s: invalid position in its dead letters", c.Name)
	}
	reply, size := &api.ConsumersReply{}, 0
	find := api.FindRequest{Collection: api.ConsumerRecords, Prefix: c.lettersPrefix(), Filter: filter, Limit: letterPage + 1}
	for d, err := range c.e.NewSession(nil).Documents(ctx, find) {
		if err != nil {
			return nil, err
		}
		if n := len(reply.DeadLetters); n == letterPage || n > 0 && size+len(d.Body) > letterPageBytes {
			reply.Next = reply.DeadLetters[n-1].ID
			break
		}
		letter, err := DecodeLetter(d.Body)
		if err != nil {
			return nil, api.Refuse(api.CodeInternal, "sink %s: the dead letter %s is damaged: %v", c.Name, d.ID, err)
		}
		reply.DeadLetters, size = append(reply.DeadLetters, letter), size+len(d.Body)
	}
	return reply, nil
}

// retryLetters makes one attempt to deliver dead letters, and sets their errors. It skips those without their document.
func (c *consumer) retryLetters(ctx context.Context, all []api.DeadLetter) error {
	var letters []*api.DeadLetter
	for i := range all {
		if d := &all[i].Event.Doc; d.Deleted || len(d.Body) > 0 {
			letters = append(letters, &all[i])
		}
	}
	if len(letters) == 0 {
		return nil
	}
	to, err := openDestination(c.e, c.Consumer, &c.spec)
	if err != nil {
		return err
	}
	defer to.Close()
	events := make([]*SinkEvent, len(letters))
	for i, letter := range letters {
		events[i] = &SinkEvent{FeedEvent: letter.Event, ID: letter.ID, Snapshot: letter.Snapshot}
	}
	deadline, _ := ctx.Deadline()
	ctx, cancel := context.WithTimeout(ctx, time.Until(deadline)/2) // the request must still delete the delivered ones
	defer cancel()
	err = to.Deliver(ctx, events)
	for i, e := range events {
		if letters[i].Error = e.Rejected; err != nil && !e.Delivered && e.Rejected == "" {
			letters[i].Error = err.Error()
		}
	}
	return nil
}
