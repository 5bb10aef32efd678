package node

import (
	"encoding/base64"
	"errors"
	"strings"
	"testing"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
)

// TestWritesUnderPolicy writes and follows changes through each protocol.
func TestWritesUnderPolicy(t *testing.T) {
	t.Parallel()
	s, ctx := startSecured(t), t.Context()
	ada := s.user("ada", client.Grant{Rights: api.RightRead | api.RightWrite, On: "tasks"})
	s.put("tasks", "a", client.D{"owner": "ada", "n": 1, "note": "secret", "card": "secret"})
	s.put("tasks", "b", client.D{"owner": "bob", "n": 1})
	hide := func(fields string) {
		body, err := doc.FromJSON([]byte(`{"roles":{"ada":{"read":{"owner":"$$user.id"},"hidden":` + fields + `,"masked":["card"]}}}`))
		s.must(err)
		_, err = s.admin.Collection("tasks").SetPolicy(ctx, api.PolicyChange{Kind: api.PolicyAccess, Body: body})
		s.must(err)
	}
	hide(`["note"]`)

	do := s.mongo("ada")
	mongo := func(command string, want ...string) {
		t.Helper()
		got := do(command)
		for _, part := range want {
			if !strings.Contains(got, part) || strings.Contains(got, "secret") || strings.Contains(got, "note\"") {
				t.Errorf("%s: %s, want %s", command, got, part)
			}
		}
	}
	changes := getMoreOf(t, do(`{"aggregate":"tasks","pipeline":[{"$changeStream":{"fullDocumentBeforeChange":"whenAvailable"}}],"cursor":{},"$db":"idb"}`), "tasks")
	changes = strings.TrimSuffix(changes, "}") + `,"maxTimeMS":30000}`
	_, err := s.admin.Collection("tasks").Update(ctx, "a", client.D{"$set": client.D{"n": 2, "note": "secret2", "card": "secret2"}})
	s.must(err)
	mongo(changes, `"operationType":"update"`, `"updatedFields":{"n":2}`)
	s.put("tasks", "b", client.D{"owner": "ada", "note": "secret"})
	mongo(changes, `"operationType":"insert"`, `"fullDocument":{"_id":"b","owner":"ada"}`)
	s.put("tasks", "b", client.D{"owner": "secret"})
	mongo(changes, `"operationType":"delete"`, `"documentKey":{"_id":"b"}`)

	mongo(`{"insert":"tasks","documents":[{"_id":"b","owner":"ada"},{"_id":"c","owner":"bob"},{"_id":"d","owner":"ada"}],"ordered":false,"$db":"idb"}`, `"n":1`, `"code":11000`, `"code":13`)
	mongo(`{"update":"tasks","updates":[{"q":{"_id":"b"},"u":{"$set":{"owner":"ada"}},"upsert":true}],"$db":"idb"}`, `"code":11000`)
	mongo(`{"findAndModify":"tasks","query":{"n":2},"update":{"owner":"ada","n":3,"card":"****"},"new":true,"$db":"idb"}`, `"n":3`, `"card":"****"`)

	// An attempt may read the earlier version that ada owned. It then fails its validation, and is repeated.
	var hidden error
	s.must(ada.Transact(ctx, func(tx *client.Tx) error {
		tasks := tx.Collection("tasks")
		var b *client.Document
		b, hidden = tasks.Get(ctx, "b")
		if hidden == nil && !strings.HasSuffix(b.String(), `"owner":"ada"}`) {
			t.Errorf("an attempt has read %s", b)
		}
		_, err := tasks.UpdateWhere(ctx, client.D{"n": 3}, client.D{"$inc": client.D{"n": 1}})
		return err
	}))
	if !errors.Is(hidden, client.ErrNotFound) {
		t.Errorf("a hidden document in a transaction: %v", hidden)
	}

	web := newAPIClient(t, s.Nodes()[0], "Authorization: Basic "+base64.StdEncoding.EncodeToString([]byte("ada:p")))
	web.want(`PUT tasks/documents/a {"owner":"bob"}`, `403 …access policy…`)
	const update = `PATCH tasks/documents/a?return=new {"$inc":{"n":1}}`
	for range 2 {
		web.want(update, `200 …"owner":"ada","n":5,"card":"****"}}`, "Idempotency-Key: k")
	}
	hide(`["note","n"]`)
	web.want(update, `403 …earlier attempt…`, "Idempotency-Key: k")

	stored, err := s.admin.Collection("tasks").Get(ctx, "a")
	if s.must(err); strings.Count(stored.String(), "secret2") != 2 {
		t.Errorf("stored: %s", stored)
	}
}
