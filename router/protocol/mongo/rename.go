package mongo

import (
	"bytes"
	"context"
	"strings"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/query"
	"github.com/impossibledb/idb/router/catalog"
	"github.com/impossibledb/idb/router/engine"
	"github.com/impossibledb/idb/router/engine/feed"
	"github.com/impossibledb/idb/router/engine/pipeline"
)

const (
	codeInvalidUUID  = 207
	codeUUIDMismatch = 361
)

func init() {
	register("renameCollection", command{
		writes: true, admin: true, run: runRename,
		// No collection is temporary in MongoDB's sense, so stayTemp changes nothing.
		fields: shapes{"renameCollection": text | required, "to": text | required, "dropTarget": anything, "stayTemp": boolean, "collectionUUID": anything},
	})
}

func runRename(ctx context.Context, c *call, _ *reply) error {
	req := api.AlterRequest{Action: api.AlterRename}
	sourceUUID, err := c.uuid("collectionUUID")
	if err != nil {
		return err
	}
	var targetUUID []byte
	if c.get("dropTarget").Kind() != doc.KindBool {
		if targetUUID, err = c.uuid("dropTarget"); err != nil {
			return err
		}
	}
	if targetUUID != nil || c.flag("dropTarget") {
		req.Rename = api.RenameReplace
	}
	if req.Name, err = renamable(c.text("renameCollection")); err != nil {
		return err
	}
	if req.To, err = renamable(c.text("to")); err != nil {
		return err
	}
	from, _ := catalog.Namespace(req.Name)
	switch to, _ := catalog.Namespace(req.To); {
	case req.Name == req.To:
		return refuse(codeIllegalOperation, "Can't rename a collection to itself")
	case from != to && (sourceUUID != nil || targetUUID != nil):
		return refuse(codeInvalidOptions, "Cannot provide an expected collection UUID when renaming across databases")
	}
	if req.Number, err = c.numberOf(ctx, req.Name, sourceUUID); err != nil {
		return err
	}
	if req.ToNumber, err = c.numberOf(ctx, req.To, targetUUID); err != nil {
		return err
	}
	switch err = c.alter(ctx, req); {
	case hasCode(err, api.CodeCollectionExists):
		return refuse(codeNamespaceExists, "target namespace exists: %s", apiError(err).Message)
	case hasCode(err, api.CodeCollectionNotFound):
		return refuse(codeNamespaceNotFound, "Source collection %s does not exist", c.text("renameCollection"))
	case hasCode(err, api.CodeBadCollection):
		if view, _ := c.engine.View(ctx, req.Name); view != nil {
			return engine.NotOnView(c.text("renameCollection"))
		}
	}
	return err
}

// renamable returns the collection of a namespace that renameCollection may name.
func renamable(ns string) (string, error) {
	db, collection, err := splitNamespace(ns)
	switch {
	case err != nil:
		return "", err
	case strings.Contains(ns, "$"), len(ns) > api.MaxCollectionBytes:
		return "", refuse(codeIllegalOperation, "error with namespace %.100s: it has a $, or more than %d bytes", ns, api.MaxCollectionBytes)
	case strings.HasPrefix(collection, "system."), db == hiddenDatabase, strings.HasPrefix(ns, "local.oplog."):
		return "", refuse(codeIllegalOperation, "renaming from or to the system namespace %s is not allowed", ns)
	}
	return collectionName(db, collection)
}

// uuid returns the bytes of a field that is a UUID, or nil if the command does not have it.
func (c *call) uuid(name string) ([]byte, error) {
	if !c.has(name) {
		return nil, nil
	}
	subtype, id, ok := c.get(name).Binary()
	switch {
	case !ok || subtype != subtypeUUID && name == "collectionUUID":
		return nil, refuse(codeTypeMismatch, "BSON field '%s.%s' is the wrong type '%s'", c.of, name, query.TypeName(c.get(name)))
	case subtype != subtypeUUID || len(id) != len(doc.UUID{}):
		return nil, refuse(codeInvalidUUID, "%s must be a 16-byte binary field with UUID (4) subtype", name)
	}
	return id, nil
}

// checkUUID rejects a command whose collectionUUID is not that of a collection.
func (c *call) checkUUID(ctx context.Context, name string) error {
	uuid, err := c.uuid("collectionUUID")
	if err == nil {
		_, err = c.numberOf(ctx, name, uuid)
	}
	return err
}

// numberOf returns the ID of a collection that must have a UUID, or 0 without one.
func (c *call) numberOf(ctx context.Context, name string, uuid []byte) (uint32, error) {
	if uuid == nil {
		return 0, nil
	}
	info, e := c.engine.Collection(ctx, &api.CollectionRequest{Name: name})
	if e != nil && e.Code != api.CodeCollectionNotFound {
		return 0, e
	}
	if e == nil {
		if id := collectionUUID(*info); bytes.Equal(id[:], uuid) {
			return info.ID, nil
		}
	}
	return 0, refuse(codeUUIDMismatch, "Collection UUID does not match that specified for %s", name)
}

// renameEvent returns the event of a rename to the namespace to. It ends the stream of either collection.
func (s *streamEvents) renameEvent(e *feed.Change, to doc.Raw) doc.Raw {
	if s.one {
		s.drop = e
	}
	db, name := catalog.Namespace(e.From)
	ns := doc.AppendString(doc.AppendString(doc.AppendMapHead(nil, 2), "db"), db)
	ns = doc.AppendString(doc.AppendString(ns, "coll"), name)
	own := []field{{"ns", ns}, {"to", to}}
	if s.expanded {
		own = append(own, field{"operationDescription", pipeline.Stage("to", to)})
	}
	return s.event(e, "rename", own...)
}
