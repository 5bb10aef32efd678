package node

import (
	"bytes"
	"context"
	"runtime/pprof"
	"time"

	"github.com/prometheus/common/expfmt"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/router"
)

// support tells what explains a node's behaviour (router.Support).
type support struct{ *Node }

// Report is one part. A profile names functions, never what they work on.
func (n support) Report(ctx context.Context, part string, length time.Duration) ([]byte, *api.Error) {
	var b bytes.Buffer
	switch part {
	case api.ReportSettings:
		return []byte(n.cfg.Settings), nil
	case api.ReportLog:
		if n.cfg.RecentLog == nil {
			return nil, nil
		}
		return n.cfg.RecentLog(), nil
	case api.ReportMetrics:
		all, err := n.metrics.Gather()
		if err != nil {
			return nil, api.Refuse(api.CodeUnavailable, "metrics: %v", err)
		}
		for _, m := range all {
			_, _ = expfmt.MetricFamilyToText(&b, m) // a buffer takes everything
		}
	case api.ReportMemory, api.ReportGoroutines:
		name := map[string]string{api.ReportMemory: "heap", api.ReportGoroutines: "goroutine"}[part]
		_ = pprof.Lookup(name).WriteTo(&b, 0)
	case api.ReportProcessor:
		if err := pprof.StartCPUProfile(&b); err != nil {
			return nil, api.Refuse(api.CodeUnavailable, "another profile is in progress (retry later)")
		}
		router.Pause(ctx, length)
		pprof.StopCPUProfile()
	default:
		return nil, api.Refuse(api.CodeBadRequest, "a report has no part %q", part)
	}
	return b.Bytes(), nil
}
