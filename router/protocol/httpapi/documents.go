package httpapi

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/txn/session"
)

const (
	collectionPath = "/v1/collections/{collection}"
	documentPath   = collectionPath + "/documents/{id...}"
)

func documentRoutes() []*route {
	return []*route{
		endpoint("GET "+documentPath, "getDocument", "Read a document", getDocument).returns(http.StatusOK, http.StatusNotModified),
		mutation("PUT "+documentPath, "putDocument", "Create or replace a document", putDocument).returns(http.StatusOK, http.StatusCreated),
		mutation("PATCH "+documentPath, "updateDocument", "Apply an update to a document", updateDocument).returns(http.StatusOK, http.StatusCreated),
		mutation("DELETE "+documentPath, "deleteDocument", "Delete a document", deleteDocument),
		mutation("POST "+collectionPath+"/documents", "insertDocument", "Insert a document, with a generated ID if it has no _id", insertDocument).returns(http.StatusCreated),
		endpoint("GET "+collectionPath+"/history/{id...}", "getHistory", "List the versions of a document, newest first", getHistory),
		mutation("POST "+collectionPath+"/history/{id...}", "restoreVersion", "Write an old version again as the newest", restoreVersion).returns(http.StatusOK, http.StatusCreated),
	}
}

type inCollection struct {
	Collection collectionName `path:"collection" example:"books"`
}

type atDocument struct {
	inCollection
	ID documentID `path:"id" example:"dune" doc:"A string ID as it is, or a colon and the JSON of another type, such as :42"`
}

// entityTags is the value of If-Match or If-None-Match. The entity tag of a document is its version.
type entityTags struct {
	given, any bool
	versions   []uint64 // of the tags that a document can have
}

func (t *entityTags) UnmarshalText(text []byte) error {
	t.given = len(text) > 0
	if t.any = string(text) == "*"; t.any || !t.given {
		return nil
	}
	for tag := range strings.SplitSeq(string(text), ",") {
		tag = strings.TrimPrefix(strings.TrimSpace(tag), "W/") // a proxy that compresses weakens tags
		if len(tag) < 2 || tag[0] != '"' || tag[len(tag)-1] != '"' {
			return errors.New(`expected * or a version in double quotes, such as "3"`)
		}
		if version, err := strconv.ParseUint(tag[1:len(tag)-1], 10, 64); err == nil && version != 0 {
			t.versions = append(t.versions, version)
		}
	}
	return nil
}

func (entityTags) schema() schema { return schema{"type": "string"} }

func (t *entityTags) match(version uint64) bool { return t.any || slices.Contains(t.versions, version) }

type preconditions struct {
	IfMatch     entityTags `header:"If-Match" doc:"The ETag that the document must have, or * if it must exist"`
	IfNoneMatch entityTags `header:"If-None-Match" doc:"For a write, * if the document must not exist; for a read, ETags that give 304"`
}

func (c *call) setETag(version uint64) {
	c.w.Header()["Etag"] = []string{`"` + strconv.FormatUint(version, 10) + `"`}
}

type getRequest struct {
	atDocument
	preconditions
	Version uint64  `json:"version,omitzero" min:"1" doc:"Read this version"`
	At      instant `json:"at,omitzero" doc:"Read as of a commit token or an RFC 3339 time"`
}

func getDocument(ctx context.Context, c *call, in *getRequest) (*document, error) {
	reply, e := c.session.Get(ctx, &api.GetRequest{Collection: string(in.Collection), IDs: []string{string(in.ID)}, AtVersion: in.Version, AtTime: uint64(in.At)})
	if e != nil {
		return nil, e
	}
	c.cost = reply.Cost
	if e := reply.Results[0].Error; e != nil {
		return nil, e
	}
	d := (*document)(&reply.Results[0].Doc)
	if in.IfMatch.given && !in.IfMatch.match(d.Version) {
		e := api.Refuse(api.CodeVersionConflict, "%s: version is %d, which If-Match does not name", in.subject(), d.Version)
		e.Version = d.Version
		return nil, withStatus(http.StatusPreconditionFailed, e)
	}
	c.observe(d.UpdatedAt)
	c.setETag(d.Version)
	if in.IfNoneMatch.match(d.Version) {
		c.status = http.StatusNotModified
		return nil, nil
	}
	return d, c.holdPage(ctx, len(d.Body))
}

func (a *atDocument) subject() router.Subject {
	return router.Subject{Collection: string(a.Collection), ID: string(a.ID)}
}

// documentWrite is what all writes of one document have.
type documentWrite struct {
	atDocument
	preconditions
	idempotent
}

type writeResult struct {
	ID       documentID `json:"id"`
	Version  uint64     `json:"version"`
	Created  bool       `json:"created"`
	Document *document  `json:"document,omitzero"`
}

// write executes the write of one document.
func (w *documentWrite) write(ctx context.Context, c *call, item api.WriteItem) (*writeResult, error) {
	item.ID = string(w.ID)
	switch match := &w.IfMatch; {
	case w.IfNoneMatch.given && !w.IfNoneMatch.any || len(match.versions) > 1:
		return nil, badRequest("a write supports If-Match with one ETag or *, and If-None-Match with *")
	case match.any:
		item.Cond = api.CondPresent
	case len(match.versions) == 1:
		item.IfVersion = match.versions[0]
	case match.given:
		return nil, withStatus(http.StatusPreconditionFailed, api.Refuse(api.CodeVersionConflict, "%s: If-Match names no version", w.subject()))
	}
	if w.IfNoneMatch.any {
		item.Cond |= api.CondAbsent
	}
	results, err := c.attempt.Write(ctx, string(w.Collection), []api.WriteItem{item}, false)
	if err != nil {
		return nil, err
	}
	r := &results[0]
	if e := r.Error; e != nil {
		if e.Code == api.CodeVersionConflict || e.Code == api.CodeAlreadyExists && w.IfNoneMatch.any || e.Code == api.CodeNotFound && w.IfMatch.given {
			return nil, withStatus(http.StatusPreconditionFailed, e)
		}
		return nil, e
	}
	c.observe(r.Time)
	c.cost = api.Cost{Groups: 1, Docs: 1, Bytes: uint64(len(item.Body))}
	if item.Op != api.OpDelete {
		c.setETag(r.Version)
	}
	if r.Created {
		c.status = http.StatusCreated
		c.w.Header().Set("Location", "/v1/collections/"+url.PathEscape(string(w.Collection))+"/documents/"+url.PathEscape(pathID(item.ID)))
	}
	out := &writeResult{ID: w.ID, Version: r.Version, Created: r.Created}
	if r.Doc != nil {
		out.Document = &document{ID: item.ID, Version: r.Version, CreatedAt: r.CreatedAt, UpdatedAt: r.Time, Body: r.Doc}
	}
	return out, nil
}

// pathID returns an ID as a path has it, before percent-encoding.
func pathID(id string) string {
	if id == "." || id == ".." { // clients resolve these segments, even if they are encoded
		return `:"` + id + `"`
	}
	return doc.FormatID(id)
}

// newDocument returns the put or insert of a client's document. Its ID is id, or else the document's _id, or
// else one that follows from a request ID.
func newDocument(op api.WriteOp, id documentID, whole object, request api.RequestID) (api.WriteItem, error) {
	own, body, err := doc.Form2.SplitMeta(doc.Raw(whole))
	switch {
	case errors.Is(err, doc.ErrBadID):
		return api.WriteItem{}, api.Refuse(api.CodeBadID, "%v", err)
	case err != nil:
		return api.WriteItem{}, api.Refuse(api.CodeBadDocument, "%v", err)
	case id != "" && own != "" && own != string(id):
		return api.WriteItem{}, api.Refuse(api.CodeBadID, "the document's _id is %s, not %s (leave it out, or write to that ID)", router.ShowID(own), router.ShowID(string(id)))
	}
	return api.WriteItem{Op: op, ID: cmp.Or(string(id), own, session.DocumentID(request)), Body: body}, nil
}

type insertRequest struct {
	inCollection
	idempotent
	Document object `body:"document" example:"{\"title\": \"Emma\", \"copies\": 1}"`
}

func insertDocument(ctx context.Context, c *call, in *insertRequest) (*writeResult, error) {
	item, err := newDocument(api.OpInsert, "", in.Document, c.attempt.ID)
	if err != nil {
		return nil, err
	}
	w := documentWrite{atDocument: atDocument{in.inCollection, documentID(item.ID)}}
	return w.write(ctx, c, item)
}

type putRequest struct {
	documentWrite
	Document object `body:"document" example:"{\"title\": \"Dune\", \"copies\": 3}"`
}

func putDocument(ctx context.Context, c *call, in *putRequest) (*writeResult, error) {
	item, err := newDocument(api.OpPut, in.ID, in.Document, c.attempt.ID)
	if err != nil {
		return nil, err
	}
	return in.write(ctx, c, item)
}

// updateOptions are those of every update, by ID or by filter.
type updateOptions struct {
	Upsert       bool  `json:"upsert,omitzero" doc:"Create the document if there is none"`
	ArrayFilters array `json:"arrayFilters,omitzero" doc:"A filter for each $[name] of the update"`
}

func (o *updateOptions) item(update value) api.WriteItem {
	item := api.WriteItem{Op: api.OpUpdate, Body: update, ArrayFilters: o.ArrayFilters}
	if o.Upsert {
		item.Op = api.OpUpsert
	}
	return item
}

type patchRequest struct {
	documentWrite
	updateOptions
	Return string `json:"return,omitzero" enum:"new" doc:"Include the updated document in the response"`
	Update value  `body:"update" example:"{\"$inc\": {\"copies\": 1}}" doc:"Update operators, or a pipeline"`
}

func updateDocument(ctx context.Context, c *call, in *patchRequest) (*writeResult, error) {
	item := in.item(in.Update)
	item.ReturnDoc = in.Return != ""
	return in.write(ctx, c, item)
}

func deleteDocument(ctx context.Context, c *call, in *documentWrite) (*writeResult, error) {
	return in.write(ctx, c, api.WriteItem{Op: api.OpDelete})
}

type restoreRequest struct {
	documentWrite
	Version uint64 `json:"version" min:"1" example:"1"`
}

func restoreVersion(ctx context.Context, c *call, in *restoreRequest) (*writeResult, error) {
	return in.write(ctx, c, api.WriteItem{Op: api.OpRestore, RestoreVersion: in.Version})
}

type historyRequest struct {
	atDocument
	Before uint64 `json:"before,omitzero" min:"1" doc:"Only versions below this one: the last of the previous page"`
	Limit  uint32 `json:"limit,omitzero" min:"1" max:"1000" doc:"Versions in the page; 100 by default"`
}

type historyPage struct {
	Versions []documentVersion `json:"versions"`
	More     bool              `json:"more" doc:"Older versions follow"`
}

type documentVersion struct {
	Version  uint64    `json:"version"`
	Time     timestamp `json:"time"`
	Document *document `json:"document,omitzero" doc:"Missing if this version is a delete"`
}

func getHistory(ctx context.Context, c *call, in *historyRequest) (*historyPage, error) {
	req := &api.HistoryRequest{Collection: string(in.Collection), ID: string(in.ID), Before: in.Before, Limit: cmp.Or(in.Limit, defaultPage)}
	reply, e := c.session.History(ctx, req)
	if e != nil {
		return nil, e
	}
	c.cost = reply.Cost
	page := &historyPage{Versions: []documentVersion{}, More: reply.More}
	size := 0
	for i := range reply.Versions {
		d := &reply.Versions[i]
		c.observe(d.UpdatedAt)
		page.Versions = append(page.Versions, documentVersion{Version: d.Version, Time: timestamp(d.UpdatedAt), Document: existing(d)})
		size += len(d.Body)
	}
	return page, c.holdPage(ctx, size)
}

// existing returns nil for a version that is a delete, or that is not there.
func existing(d *api.Document) *document {
	if d.Deleted || len(d.Body) == 0 {
		return nil
	}
	return (*document)(d)
}
