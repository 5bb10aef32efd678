package engine

import (
	"context"
	"fmt"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/series"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router/catalog"
	"github.com/impossibledb/idb/router/engine/hook"
)

func checkTimeSeriesPolicy(_ context.Context, _ *Session, _ *placement.View, name string, body doc.Raw) *api.Error {
	if len(body) > 0 && catalog.TimeField(body) == "" {
		return api.Refuse(api.CodeBadPolicy, "%s: a time series needs the name of its timeField", name)
	}
	return nil
}

// setOwnPolicy changes a policy for a job of the cluster.
func (r *Engine) setOwnPolicy(ctx context.Context, collection string, change api.PolicyChange) *api.Error {
	req := &api.AlterRequest{Name: collection, Action: api.AlterSetPolicy, Policy: change, RequestID: r.NewRequestID()}
	_, e := r.NewSession(nil).AlterPolicy(ctx, req)
	return e
}

// sortOperands adapts the update of a statement to a time series.
func (s *Session) sortOperands(st *Statement) {
	c, _ := s.e.Opts.Placement.View().Collection(st.Collection)
	if sorted := series.Update(c, st.Update); sorted != nil {
		st.Update = sorted
	}
}

// seriesMetaHook sorts the fields in the metaField of a time series.
type seriesMetaHook struct{}

func (seriesMetaHook) Applies(c *placement.Collection) bool {
	_, order := c.SeriesMeta()
	return order != placement.MetaUnsorted
}

func (seriesMetaHook) Sees(o hook.Origin) bool { return o != hook.Restore }

func (seriesMetaHook) Passes(_ context.Context, c *placement.Collection, _ string, body doc.Raw) bool {
	meta, _ := c.SeriesMeta()
	return series.WithSortedMeta(body, meta) == nil
}

func (seriesMetaHook) Before(_ context.Context, c *hook.Change) error {
	meta, _ := c.Collection.SeriesMeta()
	if sorted := series.WithSortedMeta(c.New, meta); sorted != nil {
		c.New = sorted
	}
	return nil
}

// timeSeriesHook rejects a document without a time, which would never expire.
type timeSeriesHook struct{}

func (timeSeriesHook) Applies(c *placement.Collection) bool {
	return c.Policy(api.PolicyTimeSeries) != nil
}

func (timeSeriesHook) Sees(o hook.Origin) bool { return o != hook.Restore }

func (timeSeriesHook) Passes(_ context.Context, c *placement.Collection, id string, body doc.Raw) bool {
	name := catalog.TimeField(c.Policy(api.PolicyTimeSeries).Body)
	at, _ := doc.Field(body, name)
	if name == doc.FieldID {
		at, _ = doc.IDValue(id)
	}
	return body == nil || at.Kind() == doc.KindTime
}

func (h timeSeriesHook) Before(ctx context.Context, c *hook.Change) error {
	if h.Passes(ctx, c.Collection, c.ID, c.New) {
		return nil
	}
	const badValue = 2
	name := catalog.TimeField(c.Collection.Policy(api.PolicyTimeSeries).Body)
	return &api.Error{Code: api.CodeWriteRejected, Mongo: badValue, Message: fmt.Sprintf("a document of a time series needs a date in the field %.100q", name)}
}
