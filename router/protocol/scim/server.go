package scim

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strconv"
	"strings"

	scimerrors "github.com/elimity-com/scim/errors"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
)

const (
	// Prefix begins all paths. The name of a provider follows it.
	Prefix = "/scim/v2/"

	maxBody     = 16 << 20 // bytes; enough for a group of all users
	maxResults  = 1000
	maxAttempts = 10 // of a change that conflicts with others
	idLength    = 10 // characters of 5 random bits
)

// Server is the handler of Prefix. The context of a request names its actor for the audit log.
type Server struct {
	Router *router.Router
	// Origin returns the scheme and the host under which a client has reached this node.
	Origin func(*http.Request) string
}

// call is one request for users or groups.
type call struct {
	*http.Request
	kind    *resourceType
	section placement.Section
	id      string // empty: all resources of the kind
	base    string // the URL of all resources of the kind
}

func (s *Server) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("Content-Type", "application/scim+json")
	w.Header().Set("Cache-Control", "no-store")
	r.Body = http.MaxBytesReader(w, r.Body, maxBody)
	if r.Method != http.MethodGet { // a change runs to its end if the client leaves; each step has a deadline
		r = r.WithContext(context.WithoutCancel(r.Context()))
	}
	if err := s.serve(w, r); err != nil {
		problem := problemOf(err)
		respond(w, problem.Status, problem)
	}
}

func (s *Server) serve(w http.ResponseWriter, r *http.Request) error {
	v, err := s.refresh(r.Context())
	if err != nil {
		return err
	}
	provider, path, _ := strings.Cut(strings.TrimPrefix(r.URL.Path, Prefix), "/")
	if p, ok := v.Provider(provider); !ok || p.SCIM == "" {
		return api.Refuse(api.CodeNotFound, "there is no provider %.200q that uses SCIM (idb provider set --scim)", provider)
	}
	endpoint, id, _ := strings.Cut(path, "/")
	kind := resourceTypes[endpoint]
	switch {
	case endpoint == ".search" || id == ".search" || endpoint == "Bulk":
		return scimerrors.ScimError{Status: http.StatusNotImplemented, Detail: "searches by POST and bulk requests are not supported"}
	case kind == nil && r.Method != http.MethodGet:
		return errMethod
	case kind == nil:
		http.StripPrefix(Prefix+provider, discovery).ServeHTTP(w, withoutRawPath(r))
		return nil
	}
	c := &call{r, kind, placement.Section{Provider: provider, Groups: kind.groups}, id, s.Origin(r) + Prefix + url.PathEscape(provider) + "/" + endpoint}
	switch {
	case r.Method == http.MethodGet && id == "":
		return c.list(w, &v.Directory)
	case r.Method == http.MethodGet:
		return c.get(w, &v.Directory, http.StatusOK)
	case r.Method == http.MethodPost && id == "":
		c.id = rand.Text()[:idLength]
	case id == "" || r.Method != http.MethodPut && r.Method != http.MethodPatch && r.Method != http.MethodDelete:
		return errMethod
	}
	return s.change(w, c, v)
}

// withoutRawPath lets StripPrefix work for a provider whose name is escaped in the URL.
func withoutRawPath(r *http.Request) *http.Request {
	r = r.Clone(r.Context())
	r.URL.RawPath = ""
	return r
}

func (s *Server) refresh(ctx context.Context) (*placement.View, error) {
	ctx, cancel := s.Router.WithDeadline(ctx)
	defer cancel()
	return s.Router.Opts.Placement.Refresh(ctx)
}

// change serves POST, PUT, PATCH and DELETE.
func (s *Server) change(w http.ResponseWriter, c *call, v *placement.View) error {
	body, err := io.ReadAll(c.Body)
	if err != nil {
		return scimerrors.ScimError{Status: http.StatusRequestEntityTooLarge, Detail: fmt.Sprintf("the body is incomplete, or larger than %d bytes", maxBody)}
	}
	for attempt := 1; ; attempt++ {
		command, err := c.command(&v.Directory, body)
		if err != nil {
			return err
		}
		command.Request = s.Router.NewRequestID()
		_, rejection := s.Router.ProposeCatalog(c.Context(), router.Subject{}, command.Request, router.FixedCommand(placement.Command{Provision: command}))
		if rejection != nil && (rejection.Code != api.CodeVersionConflict || attempt == maxAttempts) {
			return rejection
		}
		if v, err = s.refresh(c.Context()); err != nil {
			return err
		}
		if rejection == nil {
			break
		}
	}
	switch {
	case c.Method == http.MethodPost:
		w.Header().Set("Location", c.base+"/"+c.id)
		return c.get(w, &v.Directory, http.StatusCreated)
	case c.Method == http.MethodDelete, c.Method == http.MethodPatch && c.kind.groups && !c.URL.Query().Has("attributes"):
		w.WriteHeader(http.StatusNoContent) // all members in each response would make filling a group quadratic
		return nil
	}
	return c.get(w, &v.Directory, http.StatusOK)
}

// command returns what a request changes in a directory.
func (c *call) command(dir *placement.Directory, body []byte) (*placement.Provision, error) {
	old := dir.Get(c.section, c.id)
	if c.Method == http.MethodPost {
		old = &placement.Provisioned{DirectoryEntry: api.DirectoryEntry{Provider: c.section.Provider, Group: c.kind.groups, ID: c.id}}
	}
	if old == nil {
		return nil, scimerrors.ScimErrorResourceNotFound(c.id)
	}
	if c.Method == http.MethodDelete {
		return &placement.Provision{Entry: old.DirectoryEntry, Version: old.Version, Delete: true}, nil
	}
	d := &draft{kind: c.kind, attributes: c.kind.attributesOf(&old.DirectoryEntry), members: map[string]bool{}}
	edit := d.replace
	if c.Method == http.MethodPatch {
		edit = d.patch
	}
	if err := edit(body); err != nil {
		return nil, err
	}
	return d.command(dir, old)
}

func (c *call) get(w http.ResponseWriter, dir *placement.Directory, status int) error {
	x := dir.Get(c.section, c.id)
	if x == nil {
		return scimerrors.ScimErrorResourceNotFound(c.id)
	}
	respond(w, status, c.resource(dir, x))
	return nil
}

func (c *call) list(w http.ResponseWriter, dir *placement.Directory) error {
	query := c.URL.Query()
	start, errStart := strconv.Atoi(cmp.Or(query.Get("startIndex"), "1"))
	count, errCount := strconv.Atoi(cmp.Or(query.Get("count"), "100"))
	if errStart != nil || errCount != nil {
		return invalid(scimerrors.ScimTypeInvalidValue, "startIndex and count must be integers")
	}
	matches := dir.All(c.section)
	if query.Get("filter") != "" {
		found, err := c.find(dir, query.Get("filter"))
		if err != nil {
			return err
		}
		matches = found
	}
	start, count = max(start, 1), min(count, maxResults)
	total, page := 0, []object{}
	for x := range matches {
		if total++; total >= start && len(page) < count {
			page = append(page, c.resource(dir, x))
		}
	}
	respond(w, http.StatusOK, object{
		"schemas":      []string{"urn:ietf:params:scim:api:messages:2.0:ListResponse"},
		"totalResults": total, "startIndex": start, "itemsPerPage": len(page), "Resources": page,
	})
	return nil
}

// resource returns an entry with the attributes that the request selects.
func (c *call) resource(dir *placement.Directory, x *placement.Provisioned) object {
	query := c.URL.Query()
	selected := func(name string) bool {
		return (query.Get("attributes") == "" || c.kind.lists(query.Get("attributes"), name, true)) && !c.kind.lists(query.Get("excludedAttributes"), name, false)
	}
	out := object{"schemas": []string{c.kind.schema.ID}, "id": x.ID, "meta": object{"resourceType": c.kind.schema.Name.Value(), "location": c.base + "/" + x.ID}}
	for name, value := range c.kind.attributesOf(&x.DirectoryEntry) {
		if selected(name) {
			out[name] = value
		}
	}
	if x.Group && selected("members") {
		members := []object{}
		for _, id := range dir.Members(&x.DirectoryEntry) {
			members = append(members, object{"value": id, "type": "User"})
		}
		out["members"] = members
	}
	return out
}

func respond(w http.ResponseWriter, status int, body any) {
	w.WriteHeader(status)
	_ = json.NewEncoder(w).Encode(body) // it fails only if the client has left
}

var errMethod = scimerrors.ScimError{Status: http.StatusMethodNotAllowed, Detail: "this path does not support the method"}

func invalid(kind scimerrors.ScimType, format string, args ...any) scimerrors.ScimError {
	return scimerrors.ScimError{Status: http.StatusBadRequest, ScimType: kind, Detail: fmt.Sprintf(format, args...)}
}

func problemOf(err error) scimerrors.ScimError {
	if problem, ok := errors.AsType[scimerrors.ScimError](err); ok {
		return problem
	}
	problem := scimerrors.ScimError{Status: http.StatusServiceUnavailable, Detail: err.Error()}
	switch api.CodeOf(err) {
	case api.CodeNotFound:
		problem.Status = http.StatusNotFound
	case api.CodeAlreadyExists:
		problem.Status, problem.ScimType = http.StatusConflict, scimerrors.ScimTypeUniqueness
	case api.CodeBadRequest, api.CodeTooManyItems:
		problem.Status, problem.ScimType = http.StatusBadRequest, scimerrors.ScimTypeInvalidValue
	}
	return problem
}
