package client

import (
	"context"

	"github.com/impossibledb/idb/client/infer"
)

// InferSchema proposes a JSON Schema for the documents that match a filter (nil: all), and returns how many it
// has read. Each of them passes the schema, which states their types, the fields that all of them have,
// enumerations, and the ranges of numbers. It takes the options of Find, such as Limit.
func (c *Collection) InferSchema(ctx context.Context, filter any, opts ...ReadOption) (schema Raw, documents uint64, err error) {
	var s infer.Schema
	for d, err := range c.Find(ctx, filter, opts...) {
		if err != nil {
			return nil, 0, err
		}
		s.Add(d.body)
	}
	return s.JSONSchema(), s.Documents(), nil
}
