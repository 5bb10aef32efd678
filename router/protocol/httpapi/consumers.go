package httpapi

import (
	"context"
	"net/http"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/router/engine"
)

func consumerRoutes() []*route {
	const consumerPath, sinkPath = "/v1/consumers/{name}", "/v1/sinks/{name}"
	return []*route{
		endpoint("GET /v1/consumers", "listConsumers", "List consumer groups and sinks, with their lag", listConsumers),
		endpoint("GET "+consumerPath, "getConsumer", "Describe a consumer group or a sink", getConsumer),
		mutation("PUT "+consumerPath, "createConsumer", "Create a consumer group, unless an equal one exists", createConsumer).returns(http.StatusNoContent),
		mutation("DELETE "+consumerPath, "dropConsumer", "Drop a consumer group or a sink", changeConsumer(api.ConsumersDrop)).returns(http.StatusNoContent),
		endpoint("POST "+consumerPath+"/consume", "consume", "Commit a worker's last changes, and fetch its next ones", consume).
			reads(),
		mutation("PUT "+sinkPath, "createSink", "Create a sink, or replace its definition", createSink).returns(http.StatusNoContent),
		mutation("POST "+sinkPath+"/pause", "pauseSink", "Pause a sink", changeConsumer(api.ConsumersPause)).returns(http.StatusNoContent),
		mutation("POST "+sinkPath+"/resume", "resumeSink", "Resume a sink", changeConsumer(api.ConsumersResume)).returns(http.StatusNoContent),
		endpoint("GET "+sinkPath+"/dead-letters", "listDeadLetters", "List a page of the events that the destination rejected", deadLetters(api.ConsumersListLetters)),
		endpoint("DELETE "+sinkPath+"/dead-letters", "discardDeadLetters", "Discard a page of dead letters", deadLetters(api.ConsumersDiscardLetters)),
		endpoint("POST "+sinkPath+"/dead-letters/retry", "retryDeadLetters", "Deliver a page of dead letters again", deadLetters(api.ConsumersRetryLetters)),
	}
}

type atConsumer struct {
	Name string `path:"name" example:"mailer"`
}

type consumerList struct {
	Consumers []api.ConsumerInfo `json:"consumers"`
}

func listConsumers(ctx context.Context, c *call, _ *struct{}) (*consumerList, error) {
	reply, e := engine.Do[*api.ConsumersReply](ctx, c.session, api.KindConsumers, &api.ConsumersRequest{})
	if e != nil {
		return nil, e
	}
	return &consumerList{append([]api.ConsumerInfo{}, reply.Consumers...)}, nil
}

func getConsumer(ctx context.Context, c *call, in *atConsumer) (*api.ConsumerInfo, error) {
	reply, e := engine.Do[*api.ConsumersReply](ctx, c.session, api.KindConsumers, &api.ConsumersRequest{Name: in.Name})
	switch {
	case e != nil:
		return nil, e
	case len(reply.Consumers) == 0:
		return nil, api.Refuse(api.CodeConsumerNotFound, "there is no consumer %.80q", in.Name)
	}
	return &reply.Consumers[0], nil
}

type consumerChange struct {
	atConsumer
	idempotent
}

func (in *consumerChange) change(ctx context.Context, c *call, action api.ConsumersAction, spec api.ConsumerSpec) (*noContent, error) {
	_, e := engine.Do[*api.ConsumersReply](ctx, c.session, api.KindConsumers, &api.ConsumersRequest{Action: action, Name: in.Name, Spec: spec, RequestID: c.attempt.ID})
	return c.noContent(e)
}

func changeConsumer(action api.ConsumersAction) func(context.Context, *call, *consumerChange) (*noContent, error) {
	return func(ctx context.Context, c *call, in *consumerChange) (*noContent, error) {
		return in.change(ctx, c, action, api.ConsumerSpec{})
	}
}

type createConsumerRequest struct {
	consumerChange
	Collection collectionName `json:"collection" example:"books"`
	changeOptions
	KeepSeconds uint32 `json:"keepSeconds,omitzero" doc:"How long undelivered changes are retained; a day by default"`
}

func (in *createConsumerRequest) spec(sink *api.SinkSpec) api.ConsumerSpec {
	return api.ConsumerSpec{Collection: string(in.Collection), Filter: in.Filter, Before: in.Before, After: uint64(in.After), KeepSeconds: in.KeepSeconds, Sink: sink}
}

func createConsumer(ctx context.Context, c *call, in *createConsumerRequest) (*noContent, error) {
	return in.change(ctx, c, api.ConsumersCreate, in.spec(nil))
}

type createSinkRequest struct {
	createConsumerRequest
	Replace        bool     `json:"replace,omitzero" doc:"Change an existing sink, which keeps its position"`
	Destination    string   `json:"destination" doc:"An http or https URL, kafka://BROKER/TOPIC, s3://BUCKET/FOLDER or an absolute path"`
	Format         string   `json:"format,omitzero" enum:"cloudevents,debezium,jsonl,parquet"`
	Snapshot       bool     `json:"snapshot,omitzero" doc:"First deliver the documents that exist"`
	Secret         string   `json:"secret,omitzero" doc:"A webhook's signing secret, or Kafka's SASL password"`
	Headers        []string `json:"headers,omitzero" doc:"Of a webhook, each as Name: value"`
	TLS            bool     `json:"tls,omitzero" doc:"Connect to Kafka with TLS"`
	CA             string   `json:"ca,omitzero" doc:"PEM certificates that replace the system's"`
	SASL           string   `json:"sasl,omitzero" enum:"plain,scram-sha-256,scram-sha-512"`
	User           string   `json:"user,omitzero" doc:"For SASL"`
	FlushSeconds   uint32   `json:"flushSeconds,omitzero" doc:"How long events are collected for one file"`
	AllowLinkLocal bool     `json:"allowLinkLocal,omitzero"`
}

func createSink(ctx context.Context, c *call, in *createSinkRequest) (*noContent, error) {
	action := api.ConsumersCreate
	if in.Replace {
		action = api.ConsumersReplace
	}
	return in.change(ctx, c, action, in.spec(&api.SinkSpec{
		Destination: in.Destination, Format: in.Format, Snapshot: in.Snapshot, Secret: in.Secret, Headers: in.Headers,
		TLS: in.TLS, CA: in.CA, SASL: in.SASL, User: in.User, FlushSeconds: in.FlushSeconds, AllowLinkLocal: in.AllowLinkLocal,
	}))
}

type consumeRequest struct {
	atConsumer
	Worker        string `json:"worker" example:"worker-1" doc:"A name that is unique in the group"`
	Action        string `json:"action,omitzero" enum:"fetch,heartbeat,leave" doc:"What follows the commit; fetch by default"`
	Commit        cursor `json:"commit,omitzero" doc:"The receipt of the changes that the worker has processed"`
	TimeoutMillis uint32 `json:"timeoutMillis,omitzero" doc:"How long the worker keeps its partitions; 30 seconds by default"`
	Limit         uint32 `json:"limit,omitzero" min:"1" max:"10000" doc:"1,000 by default"`
	longPoll
}

type consumePage struct {
	Changes []change `json:"changes"`
	Receipt cursor   `json:"receipt,omitempty" doc:"Missing if there are no changes"`
}

func consume(ctx context.Context, c *call, in *consumeRequest) (*consumePage, error) {
	action := map[string]api.ConsumeAction{"heartbeat": api.ConsumeHeartbeat, "leave": api.ConsumeLeave}[in.Action]
	page, e := engine.Do[*api.ConsumePage](ctx, c.session, api.KindConsume, &api.ConsumeRequest{
		Group: in.Name, Worker: in.Worker, Action: action, Commit: in.Commit, TimeoutMillis: in.TimeoutMillis, WaitMillis: in.WaitMillis, MaxEvents: in.Limit,
	})
	if e != nil {
		return nil, e
	}
	changes, err := c.changesOf(ctx, page.Events)
	return &consumePage{changes, page.Receipt}, err
}

type deadLettersRequest struct {
	atConsumer
	Cursor string `json:"cursor,omitzero" doc:"From the previous page"`
}

type deadLetter struct {
	ID       string `json:"id"`
	Change   change `json:"change"`
	Snapshot bool   `json:"snapshot,omitzero"`
	Error    string `json:"error,omitzero" doc:"Missing if a retry has delivered it"`
}

type deadLetterPage struct {
	DeadLetters []deadLetter `json:"deadLetters"`
	Cursor      string       `json:"cursor,omitzero" doc:"Missing on the last page"`
}

func deadLetters(action api.ConsumersAction) func(context.Context, *call, *deadLettersRequest) (*deadLetterPage, error) {
	return func(ctx context.Context, c *call, in *deadLettersRequest) (*deadLetterPage, error) {
		reply, e := engine.Do[*api.ConsumersReply](ctx, c.session, api.KindConsumers, &api.ConsumersRequest{Action: action, Name: in.Name, After: in.Cursor})
		if e != nil {
			return nil, e
		}
		page := &deadLetterPage{DeadLetters: []deadLetter{}, Cursor: reply.Next}
		for _, l := range reply.DeadLetters {
			page.DeadLetters = append(page.DeadLetters, deadLetter{l.ID, changeOf(&l.Event), l.Snapshot, l.Error})
		}
		return page, nil
	}
}
