package httpapi

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"reflect"
	"strconv"
	"strings"
)

// schema is a JSON Schema, or another object of the OpenAPI document.
type schema = map[string]any

// described is a type with a JSON form of its own.
type described interface{ schema() schema }

func serveOpenAPI(_ context.Context, c *call, _ *struct{}) error {
	c.send(jsonType, c.server.openAPI())
	return nil
}

// openAPIDocument describes routes in OpenAPI 3.1.
func openAPIDocument(routes []*route, version string) []byte {
	types := schemas{}
	paths := map[string]schema{}
	for _, r := range routes {
		path := strings.ReplaceAll(r.path, "...}", "}")
		if paths[path] == nil {
			paths[path] = schema{}
		}
		paths[path][strings.ToLower(r.method)] = types.operation(r)
	}
	text, _ := json.MarshalIndent(schema{
		"openapi": "3.1.0",
		"info": schema{
			"title": "ImpossibleDB", "version": cmp.Or(version, "dev"),
			"description": "Documents, filters and pipelines are Extended JSON. The manual is at /docs/http.",
		},
		"paths":    paths,
		"security": []schema{{"bearer": []string{}}, {"basic": []string{}}, {}}, // a cluster without users needs none
		"components": schema{
			"schemas": types,
			"securitySchemes": schema{
				"bearer": schema{"type": "http", "scheme": "bearer", "description": "An API key, or a token of an OpenID Connect provider"},
				"basic":  schema{"type": "http", "scheme": "basic"},
			},
		},
	}, "", "  ")
	return append(text, '\n')
}

// schemas collects the schemas of named structs.
type schemas map[string]schema

func (s schemas) operation(r *route) schema {
	op := schema{"operationId": r.id, "summary": r.summary, "parameters": s.parameters(r.request), "responses": s.responses(r)}
	if r.anonymous {
		op["security"] = []schema{}
	}
	if shape := r.request; shape.body != nil {
		op["requestBody"] = schema{"required": true, "content": content(jsonType, s.ofField(shape.body))}
	} else if shape.members != nil {
		body := s.ofMembers(shape.members)
		op["requestBody"] = schema{"required": body["required"] != nil || body["oneOf"] != nil, "content": content(jsonType, body)}
	}
	return op
}

func content(mediaType string, of schema) schema { return schema{mediaType: schema{"schema": of}} }

func (s schemas) parameters(shape *requestShape) []schema {
	all := []schema{{
		"name": tokenHeader, "in": "header", "schema": schema{"type": "string", "pattern": "^[0-9]*$"},
		"description": "The token of an earlier response. A read at any level then sees that request's writes.",
	}, {
		"name": costHeader, "in": "header", "schema": schema{"type": "string"},
		"description": "If it is true, the response has the request's cost in a header of the same name.",
	}}
	add := func(f *field, in string) {
		p, of := schema{"name": f.name, "in": in, "required": f.required}, s.ofField(f)
		if description, ok := of["description"]; ok {
			p["description"] = description
		}
		if isText(f.Type) {
			of["type"] = "string"
		}
		if t := of["type"]; t == "string" || t == "integer" || t == "boolean" {
			p["schema"] = of
		} else {
			p["content"] = content(jsonType, of)
		}
		all = append(all, p)
	}
	for _, f := range shape.outside {
		add(f, f.in)
	}
	for _, f := range shape.query {
		add(f, "query")
	}
	return all
}

func (s schemas) responses(r *route) schema {
	headers := schema{tokenHeader: schema{"description": "The commit token", "required": true, "schema": timestamp(0).schema()}}
	failure := content(problemType, s.of(reflect.TypeFor[problem]()))
	all := schema{
		"4XX": schema{"description": "The request was rejected", "headers": headers, "content": failure},
		"5XX": schema{"description": "The cluster is unavailable, or the outcome is unknown (504)", "headers": headers, "content": failure},
	}
	statuses := r.statuses
	if statuses == nil {
		statuses = []int{http.StatusOK}
	}
	for _, status := range statuses {
		response := schema{"description": http.StatusText(status), "headers": headers}
		switch {
		case status < http.StatusOK || status == http.StatusNoContent || status == http.StatusNotModified:
		case r.response == nil:
			response["content"] = content(r.mediaType, schema{})
		default:
			response["content"] = content(r.mediaType, s.of(r.response))
		}
		all[strconv.Itoa(status)] = response
	}
	return all
}

func (s schemas) of(t reflect.Type) schema {
	if t.Kind() == reflect.Pointer {
		return s.of(t.Elem())
	}
	if d, ok := reflect.New(t).Interface().(described); ok {
		return d.schema()
	}
	switch t.Kind() {
	case reflect.String:
		return schema{"type": "string"}
	case reflect.Bool:
		return schema{"type": "boolean"}
	case reflect.Float64:
		return schema{"type": "number"}
	case reflect.Slice:
		return schema{"type": "array", "items": s.of(t.Elem())}
	case reflect.Struct:
		name := strings.ToUpper(t.Name()[:1]) + t.Name()[1:]
		s[name] = s.ofMembers(fieldsOf(t))
		return schema{"$ref": "#/components/schemas/" + name}
	}
	return schema{"type": "integer"}
}

func (s schemas) ofField(f *field) schema {
	of, description := s.of(f.Type), f.Tag.Get("doc")
	switch {
	case strings.HasSuffix(f.Tag.Get("json"), ",string"):
		of = timestamp(0).schema()
	case of["type"] == "integer":
		of["minimum"], of["maximum"] = f.min, f.max
	case of["items"] != nil && f.Tag.Get("max") != "":
		// Tools that generate examples would build lists of maxItems random documents.
		of["minItems"] = f.min
		description = strings.TrimSpace(fmt.Sprintf("At most %d items. %s", f.max, description))
	case f.enum != nil:
		of["enum"] = f.enum
	}
	if description != "" {
		of["description"] = description
	}
	if text := f.Tag.Get("example"); text != "" && isText(f.Type) {
		of["examples"] = []string{text}
	} else if text != "" {
		of["examples"] = []json.RawMessage{json.RawMessage(text)}
	}
	return of
}

func (s schemas) ofMembers(fields []*field) schema {
	properties := schema{}
	of := schema{"type": "object", "properties": properties, "additionalProperties": false}
	var required []string
	var choices []schema
	for _, f := range fields {
		properties[f.name] = s.ofField(f)
		if f.required {
			required = append(required, f.name)
			of["required"] = required
		}
		if f.choice {
			choices = append(choices, schema{"required": []string{f.name}})
			of["oneOf"] = choices
		}
	}
	return of
}
