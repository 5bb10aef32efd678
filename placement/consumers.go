package placement

import (
	"bytes"
	"slices"
	"strings"

	"github.com/impossibledb/idb/client/api"
)

const (
	// maxConsumers leaves most history leases of a shard group to other readers.
	maxConsumers = 256
	// DefaultConsumerKeep is the default of api.ConsumerSpec.KeepSeconds.
	DefaultConsumerKeep = 24 * 3600

	kindSetConsumer = 93
	// consumersSection follows the jobs in the record of a state that has consumers.
	consumersSection = 93
)

// Consumer defines a consumer group or a sink. Its position is stored in a shard group. Consumers are not
// part of the catalog's history or of backups, and a published one is never modified.
type Consumer struct {
	Name       string
	ID         api.RequestID // the request that created it
	Collection CollectionID
	Start      uint64 // it delivers the changes after this timestamp
	// Spec is an encoded api.ConsumerSpec, which may have secrets.
	Spec []byte
	// Destination and Format describe a sink without secrets. They are empty for a group.
	Destination, Format string
	// User is the owner; empty: the cluster had no users. Claims are those of its token.
	User   string
	Claims api.Claims
	Paused bool
}

// SetConsumer creates, replaces, pauses, resumes or drops a consumer. It is applied at most once per Request.
type SetConsumer struct {
	Request api.RequestID
	Action  api.ConsumersAction
	Source  string // the name of the collection, for the audit log
	Consumer
}

// IsSink reports whether the cluster itself delivers the consumer's events.
func (c *Consumer) IsSink() bool { return c.Destination != "" }

func (c *Consumer) size() int { return encodedSize((*codec).consumer, c) }

// Consumer returns the consumer with a name, or nil.
func (s *State) Consumer(name string) *Consumer {
	if i, found := s.searchConsumer(name); found {
		return s.Consumers[i]
	}
	return nil
}

func (s *State) searchConsumer(name string) (int, bool) {
	return slices.BinarySearchFunc(s.Consumers, name, func(c *Consumer, name string) int { return strings.Compare(c.Name, name) })
}

// ConsumerNotFound is the error for a name that no consumer has.
func ConsumerNotFound(name string) *api.Error {
	return api.Refuse(api.CodeConsumerNotFound, "there is no consumer group or sink %.100q (see idb consumer list)", name)
}

func (c *SetConsumer) apply(s *State) *Result {
	i, found := s.searchConsumer(c.Name)
	all, have, next := slices.Clone(s.Consumers), s.Consumer(c.Name), c.Consumer
	creates := c.Action == api.ConsumersCreate
	switch {
	case creates && found && have.Collection == c.Collection && bytes.Equal(have.Spec, c.Spec):
		return &Result{}
	case creates && found:
		return reject(api.CodeConsumerExists, "consumer %s exists with another definition (choose another name, or drop it)", c.Name)
	case creates && len(all) >= maxConsumers:
		return reject(api.CodeTooManyItems, "the cluster has %d consumer groups and sinks, which is the limit (drop one)", len(all))
	case len(c.Spec) > 0 && s.sharedSize()+c.size() > maxStateBytes:
		return reject(api.CodeTooManyItems, "the catalog has no space for consumer %s: its limit is %d bytes", c.Name, maxStateBytes)
	case creates:
		all = slices.Insert(all, i, &next)
	case !found || have.ID != c.ID:
		return reject(api.CodeConsumerNotFound, "%s", ConsumerNotFound(c.Name).Message)
	case c.Action == api.ConsumersDrop:
		all = slices.Delete(all, i, i+1)
	case c.Action == api.ConsumersReplace:
		next.Paused, all[i] = have.Paused, &next
	default:
		next = *have
		next.Paused, all[i] = c.Action == api.ConsumersPause, &next
	}
	if s.Consumers = all; len(all) == 0 {
		s.Consumers = nil
	}
	s.Catalog++
	return &Result{}
}

func (c *SetConsumer) describe(*State) (action, collection, detail string) {
	verb := map[api.ConsumersAction]string{
		api.ConsumersCreate: "create", api.ConsumersDrop: "drop", api.ConsumersPause: "pause", api.ConsumersResume: "resume", api.ConsumersReplace: "replace",
	}[c.Action]
	if c.IsSink() {
		return verb + " sink", c.Source, c.Name + " to " + c.Destination
	}
	return verb + " consumer group", c.Source, c.Name
}

func (c *SetConsumer) fields(f *codec) {
	f.request(&c.Request)
	number(f, &c.Action)
	f.text(&c.Source)
	f.consumer(&c.Consumer)
}

func (c *SetConsumer) traits() traits {
	return traits{kind: kindSetConsumer, version: accessVersion, level: Level4, request: &c.Request, name: c.Name}
}

func (f *codec) consumer(c *Consumer) {
	f.text(&c.Name)
	f.bytes(&c.Spec)
	f.text(&c.Destination, &c.Format, &c.User)
	f.request(&c.ID)
	number(f, &c.Collection)
	number(f, &c.Start)
	f.texts(&c.Claims.Groups)
	number(f, &c.Claims.Until)
	f.bool(&c.Paused)
}
