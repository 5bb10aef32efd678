package scim

import (
	"encoding/json"
	"slices"
	"strings"

	"github.com/elimity-com/scim"
	"github.com/elimity-com/scim/optional"
	"github.com/elimity-com/scim/schema"

	"github.com/impossibledb/idb/client/api"
)

type object = map[string]any

// resourceType is User or Group.
type resourceType struct {
	groups        bool
	nameAttribute string
	schema        schema.Schema // the part of RFC 7643 that is stored
}

// resourceTypes are keyed by their endpoints.
var resourceTypes = map[string]*resourceType{
	"Users":  newResourceType(false, schema.CoreUserSchema(), "userName", "name", "displayName", "emails", "active"),
	"Groups": newResourceType(true, schema.CoreGroupSchema(), "displayName", "members"),
}

func newResourceType(groups bool, standard schema.Schema, stored ...string) *resourceType {
	t := &resourceType{groups, stored[0], standard}
	t.schema.Attributes = slices.DeleteFunc(slices.Clone(standard.Attributes), func(a schema.CoreAttribute) bool { return !slices.Contains(stored, a.Name()) })
	t.schema.Attributes = append(t.schema.Attributes, schema.SimpleCoreAttribute(schema.SimpleStringParams(schema.StringParams{Name: "externalId", CaseExact: true})))
	return t
}

// discovery serves /ServiceProviderConfig, /ResourceTypes and /Schemas.
var discovery scim.Server

func init() {
	schema.SetAllowStringValues(true) // Microsoft Entra ID deactivates with the string "False"
	// The library sends a missing URI as an empty string, which strict clients reject.
	bearer := optional.NewString("https://www.rfc-editor.org/rfc/rfc6750")
	args := &scim.ServerArgs{ServiceProviderConfig: &scim.ServiceProviderConfig{
		SupportPatch: true, SupportFiltering: true, MaxResults: maxResults,
		DocumentationURI: optional.NewString("https://www.rfc-editor.org/rfc/rfc7644"),
		AuthenticationSchemes: []scim.AuthenticationScheme{{
			Type: scim.AuthenticationTypeOauthBearerToken, Name: "API key", Description: "An API key with the provision permission",
			SpecURI: bearer, DocumentationURI: bearer,
		}},
	}}
	for _, endpoint := range []string{"Users", "Groups"} {
		s := resourceTypes[endpoint].schema
		s.Attributes = s.Attributes[:len(s.Attributes)-1] // externalId is common to all resources
		args.ResourceTypes = append(args.ResourceTypes, scim.ResourceType{ID: s.Name, Name: s.Name.Value(), Description: optional.NewString(endpoint), Endpoint: "/" + endpoint, Schema: s})
	}
	discovery, _ = scim.NewServer(args) // it fails only for missing arguments
}

// relative removes the schema's URN from a path.
func (t *resourceType) relative(path string) string {
	if n := len(t.schema.ID) + 1; len(path) > n && strings.EqualFold(path[:n], t.schema.ID+":") {
		return path[n:]
	}
	return path
}

// lists reports whether a comma-separated list has an attribute or, with inPart, one of its sub-attributes.
func (t *resourceType) lists(list, attribute string, inPart bool) bool {
	for path := range strings.SplitSeq(list, ",") {
		name, _, part := strings.Cut(t.relative(strings.TrimSpace(path)), ".")
		if strings.EqualFold(name, attribute) && (inPart || !part) {
			return true
		}
	}
	return false
}

// attributesOf returns the attributes of an entry, without its members.
func (t *resourceType) attributesOf(x *api.DirectoryEntry) object {
	var attributes object
	if json.Unmarshal([]byte(x.Profile), &attributes) != nil || attributes == nil {
		attributes = object{}
	}
	attributes[t.nameAttribute] = x.Name
	if x.ExternalID != "" {
		attributes["externalId"] = x.ExternalID
	}
	if x.Status != 0 {
		attributes["active"] = x.Status == api.DirectoryActive
	}
	return attributes
}

// store is the reverse of attributesOf. It takes validated attributes, and consumes them.
func (t *resourceType) store(attributes object, x *api.DirectoryEntry) {
	x.Name, _ = attributes[t.nameAttribute].(string)
	x.ExternalID, _ = attributes["externalId"].(string)
	x.Profile = ""
	switch active := attributes["active"]; {
	case active == true:
		x.Status = api.DirectoryActive
	case active == false:
		x.Status = api.DirectoryInactive
	case x.Status != api.DirectoryInactive: // only an explicit true reactivates a user
		x.Status = 0
	}
	for _, name := range []string{t.nameAttribute, "externalId", "active", "members"} {
		delete(attributes, name)
	}
	if len(attributes) > 0 {
		profile, _ := json.Marshal(attributes) // they were decoded from JSON
		x.Profile = string(profile)
	}
}
