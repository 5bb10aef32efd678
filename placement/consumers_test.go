package placement

import (
	"reflect"
	"testing"

	"github.com/impossibledb/idb/client/api"
)

func TestConsumersRoundTrip(t *testing.T) {
	s := emptyState()
	s.ClusterID, s.Level = "test", Level4
	sink := Consumer{
		Name: "b", ID: api.RequestID{Time: 1}, Collection: 2, Start: 3, Spec: []byte{4}, Destination: "/d", Format: "jsonl",
		User: "ada", Claims: api.Claims{Groups: []string{"g"}, Until: 5},
	}
	changed, later := sink, sink
	changed.Spec, later.ID = []byte{6}, api.RequestID{Time: 7}
	for i, step := range []struct {
		action api.ConsumersAction
		Consumer
		want api.Code
	}{
		{api.ConsumersPause, sink, api.CodeConsumerNotFound},
		{api.ConsumersCreate, sink, api.CodeOK},
		{api.ConsumersCreate, later, api.CodeOK},
		{api.ConsumersCreate, changed, api.CodeConsumerExists},
		{api.ConsumersCreate, Consumer{Name: "a", Spec: []byte{1}}, api.CodeOK},
		{api.ConsumersDrop, later, api.CodeConsumerNotFound},
		{api.ConsumersPause, sink, api.CodeOK},
		{api.ConsumersReplace, changed, api.CodeOK},
	} {
		c := Command{SetConsumer: &SetConsumer{Request: api.RequestID{Time: uint64(i + 1)}, Action: step.action, Source: "orders", Consumer: step.Consumer}}
		decoded, err := DecodeCommand(c.Encode())
		if err != nil || !reflect.DeepEqual(decoded, c) {
			t.Fatalf("step %d was decoded as %+v, %v", i, decoded.SetConsumer, err)
		}
		if got := s.step(decoded); got.Code != step.want {
			t.Fatalf("step %d: %v, want code %d", i, got.Err(), step.want)
		}
	}
	changed.Paused = true
	read, err := decodeState(encodeState(s))
	if want := []*Consumer{{Name: "a", Spec: []byte{1}}, &changed}; err != nil || !reflect.DeepEqual(read.Consumers, want) {
		t.Errorf("the state was decoded with other consumers: %v", err)
	}
}
