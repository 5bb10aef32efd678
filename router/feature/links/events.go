package links

import (
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm/merge"
	"github.com/impossibledb/idb/fsm/mutant"
	"github.com/impossibledb/idb/router"
)

// checkEvent rejects a change that would merge two events, or add one to the streams that this cluster owns. Both
// clusters can have appended while they had no link, or around a promotion.
func (p *puller) checkEvent(c *change, own merge.State) error {
	streams, exists := p.view().Collection(c.Collection)
	if !exists || streams.Policy(api.PolicyStreams) == nil || c.state.Body() == nil || mutant.On(mutant.LinkEventsMerged) {
		return nil
	}
	subject := router.Subject{Collection: c.Collection, ID: c.Document}
	settings, _ := p.link.Settings(c.Collection)
	isConcurrent := !c.state.Clock().Includes(own.Clock())
	switch {
	case own.Body() != nil && isConcurrent && !own.Body().Equal(c.state.Body()):
		return api.Refuse(api.CodeWriteRejected, "%s: both clusters have appended an event of this version, and events are never merged", subject)
	case own.Body() == nil && settings.Owner == p.links.Name && !(p.retrying && p.isAskedToRetry()):
		return api.Refuse(api.CodeWriteRejected, "%s: this cluster owns the stream, and lacks the event (idb link parked --retry adds it)", subject)
	}
	return nil
}
