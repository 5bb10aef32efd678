package shardgroup

import (
	"context"

	"github.com/impossibledb/idb/client/audit"
	"github.com/impossibledb/idb/fsm"
	"github.com/impossibledb/idb/shardgroup/leader"
	"github.com/impossibledb/idb/txn/hlc"
)

// trimAudit removes the oldest audit records according to Config.AuditLimits. As for document history, age is
// measured by the group's moments.
func (k *maintenance) trimAudit(ctx context.Context) {
	limits := k.g.host.cfg.AuditLimits
	if limits == nil {
		return
	}
	m := k.g.machine
	most, age := limits()
	old, _ := leader.Past(m.TimeMarkers(), k.g.uptime.elapsed(), age)
	for ctx.Err() == nil {
		kept, head, bytes := m.AuditBounds()
		if kept == head {
			return
		}
		page, err := m.AuditRecords(kept.Number+1, 1<<20)
		if err != nil {
			k.g.log.Warn("reading audit records failed", "error", err)
			return
		}
		to := kept.Number
		for rest := page.Records; len(rest) > 0; {
			s, after, err := audit.ReadStored(rest)
			if err != nil {
				k.g.log.Warn("an audit record cannot be read", "error", err)
				return
			}
			if bytes <= most && hlc.Timestamp(s.Time) > old.Clock {
				break
			}
			to, bytes, rest = s.Number, bytes-uint64(len(rest)-len(after)), after
		}
		// A row that is only partly trimmed stays whole. Do not propose again until there is more to remove.
		if to == kept.Number || to <= k.trimmed || !k.propose(ctx, fsm.Command{TrimAudit: &fsm.TrimAudit{To: to}}) {
			return
		}
		k.trimmed = to
	}
}
