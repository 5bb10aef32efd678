package dashboard

import (
	"context"
	"encoding/json"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/cmd/internal/assist"
)

const (
	askResults = 100
	// maxQuestions bounds the questions that a node has in flight at its model.
	maxQuestions = 4
)

// askRequest has no endpoint, because a browser must not choose where the node connects.
type askRequest struct {
	Collection string
	Question   string
	SendValues bool
}

// askModel answers a question about a collection with the node's language model.
func (d *Dashboard) askModel(ctx context.Context, db *client.DB, q askRequest) (any, error) {
	select {
	case d.questions <- struct{}{}:
		defer func() { <-d.questions }()
	default:
		return nil, api.Refuse(api.CodeTooManyRequests, "this node is already answering %d questions (retry later)", maxQuestions)
	}
	answer, err := assist.Ask(ctx, db, d.o.Model, assist.Question{
		Text: q.Question, Collections: []string{q.Collection}, SendValues: q.SendValues, MaxResults: askResults, MaxCost: assist.DefaultMaxCost,
	})
	if err != nil {
		return nil, err
	}
	results := []json.RawMessage{}
	for _, result := range answer.Results {
		results = append(results, doc.Form2.AppendJSON(nil, result))
	}
	return map[string]any{
		"pipeline":   string(doc.Form2.AppendJSON(nil, answer.Pipeline)), // as text, because a browser reorders numeric keys
		"costMicros": answer.Cost.Microseconds(), "costKnown": answer.CostKnown, "results": results, "truncated": answer.Truncated,
	}, nil
}
