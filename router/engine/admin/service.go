package admin

import (
	"context"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/router/engine/auth"
	"github.com/impossibledb/idb/router/engine/jobs/tasks"
)

// ServiceOptions are the parts of a node that administrative requests need. A request whose part is nil
// is rejected.
type ServiceOptions struct {
	Init    func(ctx context.Context, req *api.ClusterInitRequest) (*api.ClusterInitReply, error)
	Members Members
	Support Support
	// Files is nil if the node has none; a rewrite then does nothing.
	Files Files
}

// Service runs administrative requests: status, membership, consistency checks and debug reports.
type Service struct {
	*router.Router
	auth  *auth.Authorizer
	tasks *tasks.Tasks
	opts  ServiceOptions

	markCall *router.LeaderCall[*markRequest, markResponse]
	rewrites rewrites
}

// NewService returns the service of a node, and registers its peer requests.
func NewService(r *router.Router, a *auth.Authorizer, t *tasks.Tasks, o ServiceOptions) *Service {
	s := &Service{Router: r, auth: a, tasks: t, opts: o}
	s.markCall = router.NewLeaderCall(r, api.KindGroupMark, markLocal)
	r.Handle(api.KindGroupFindings, s.serveFindings)
	s.rewrites.byID = map[string]*rewrite{}
	r.Handle(api.KindRewrite, s.serveRewrite)
	return s
}

func (r *Service) serveFindings(ctx context.Context, body []byte) ([]byte, error) {
	var q findingsRequest
	if e := router.Malformed(router.Decode(body, &q), "request for findings"); e != nil {
		return nil, e
	}
	findings, err := r.localFindings(ctx, q.group, q.id, q.index)
	if err != nil {
		return nil, r.ToReadError(err, router.Subject{})
	}
	return findings, nil
}
