package httpapi

import (
	"context"
	"net/http"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/client/jsonschema"
	"github.com/impossibledb/idb/client/reference"
)

// schemaRoutes manage the rules for a collection's documents: its schema and its references.
func schemaRoutes() []*route {
	const schemaPath, referencePath = collectionPath + "/schema", collectionPath + "/references/{field}"
	return []*route{
		endpoint("GET "+schemaPath, "getSchema", "Read the schema of a collection", getSchema),
		mutation("PUT "+schemaPath, "setSchema", "Set or replace the schema", setSchema),
		mutation("DELETE "+schemaPath, "removeSchema", "Remove the schema", removeSchema).returns(http.StatusNoContent),
		endpoint("GET "+collectionPath+"/references", "listReferences", "List the references of a collection's fields", listReferences),
		mutation("PUT "+referencePath, "addReference", "Add or replace a reference, which is checked in the background", withClient(addReference)).
			returns(http.StatusNoContent),
		mutation("DELETE "+referencePath, "dropReference", "Drop a reference, and keep its index", withClient(dropReference)).returns(http.StatusNoContent),
	}
}

type schemaDefinition struct {
	JSONSchema object `json:"jsonSchema,omitempty" example:"{\"required\": [\"title\"]}" doc:"JSON Schema 2020-12 or draft-07"`
	Validator  object `json:"validator,omitempty" doc:"Instead of jsonSchema: a MongoDB validator"`
	Level      string `json:"level,omitzero" enum:"strict,moderate,off"`
	Action     string `json:"action,omitzero" enum:"error,warn"`
}

type schemaInfo struct {
	Version uint64 `json:"version"`
	schemaDefinition
	Warnings []string `json:"warnings,omitempty" doc:"About keywords that look misspelled"`
}

func describeSchema(d *api.Descriptor) (*schemaInfo, error) {
	p := d.Policy(api.PolicySchema)
	if p == nil {
		return nil, api.Refuse(api.CodeNotFound, "%s has no schema", d.Collection.Name)
	}
	field := func(name string) doc.Raw {
		v, _ := doc.Field(p.Body, name)
		return v
	}
	info := &schemaInfo{Version: p.Version, Warnings: jsonschema.Warnings(p.Body)}
	info.JSONSchema, info.Validator = object(field("jsonSchema")), object(field("validator"))
	info.Level, _ = field("validationLevel").Str()
	info.Action, _ = field("validationAction").Str()
	return info, nil
}

func getSchema(ctx context.Context, c *call, in *inCollection) (*schemaInfo, error) {
	d, err := c.policiesOf(ctx, in)
	if err != nil {
		return nil, err
	}
	return describeSchema(d)
}

type setSchemaRequest struct {
	collectionChange
	schemaDefinition
	IfVersion *uint64 `json:"ifVersion,omitzero" doc:"Only if the schema is at this version; 0: only if there is none"`
}

func setSchema(ctx context.Context, c *call, in *setSchemaRequest) (*schemaInfo, error) {
	fields := doc.Ordered{{Name: "jsonSchema", Value: doc.Raw(in.JSONSchema)}}
	switch {
	case (in.JSONSchema == nil) == (in.Validator == nil):
		return nil, badRequest("give either jsonSchema or validator")
	case in.Validator != nil:
		fields[0] = doc.E{Name: "validator", Value: doc.Raw(in.Validator)}
	}
	if in.Level != "" {
		fields = append(fields, doc.E{Name: "validationLevel", Value: in.Level})
	}
	if in.Action != "" {
		fields = append(fields, doc.E{Name: "validationAction", Value: in.Action})
	}
	body, err := doc.Form2.Marshal(fields)
	if err != nil {
		return nil, badRequest("invalid schema: %v", err)
	}
	change := api.PolicyChange{Kind: api.PolicySchema, Body: jsonschema.WithPaths(body)}
	if in.IfVersion != nil {
		change.Conditional, change.IfVersion = true, *in.IfVersion
	}
	d, e := in.alter(ctx, c, api.AlterRequest{Action: api.AlterSetPolicy, Policy: change})
	if e != nil {
		return nil, e
	}
	return describeSchema(d)
}

func removeSchema(ctx context.Context, c *call, in *collectionChange) (*noContent, error) {
	_, e := in.alter(ctx, c, api.AlterRequest{Action: api.AlterSetPolicy, Policy: api.PolicyChange{Kind: api.PolicySchema}})
	return c.noContent(e)
}

type referenceTarget struct {
	To           collectionName `json:"to" example:"authors" doc:"The collection whose IDs the field holds"`
	OnDelete     string         `json:"onDelete,omitzero" enum:"restrict,cascade,set-null"`
	IgnorePolicy bool           `json:"ignorePolicy,omitzero" doc:"The action may change documents that the access policy protects from the deleting user"`
}

type referenceInfo struct {
	Field string `json:"field"`
	referenceTarget
	State string `json:"state" enum:"checking,valid,failed"`
}

type referenceList struct {
	References []referenceInfo `json:"references"`
}

func listReferences(ctx context.Context, c *call, in *inCollection) (*referenceList, error) {
	d, err := c.policiesOf(ctx, in)
	if err != nil {
		return nil, err
	}
	out := &referenceList{References: []referenceInfo{}}
	for _, r := range reference.Of(d.Policies) {
		target := referenceTarget{collectionName(r.To), string(r.OnDelete), r.IgnorePolicy}
		out.References = append(out.References, referenceInfo{r.Field, target, string(r.State)})
	}
	return out, nil
}

type referenceChange struct {
	collectionChange
	Field string `path:"field" example:"author"`
}

type addReferenceRequest struct {
	referenceChange
	referenceTarget
}

func addReference(ctx context.Context, c *call, db *client.DB, in *addReferenceRequest) (*noContent, error) {
	r := client.Reference{Field: in.Field, To: string(in.To), OnDelete: reference.Action(in.OnDelete), IgnorePolicy: in.IgnorePolicy}
	if err := db.Collection(string(in.Collection)).AddReference(ctx, r); err != nil {
		return nil, err
	}
	return c.noContent(nil)
}

func dropReference(ctx context.Context, c *call, db *client.DB, in *referenceChange) (*noContent, error) {
	if err := db.Collection(string(in.Collection)).DropReference(ctx, in.Field); err != nil {
		return nil, err
	}
	return c.noContent(nil)
}
