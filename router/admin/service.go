package admin

import (
	"context"
	"encoding/binary"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/router/auth"
)

// ServiceOptions are the parts of a node that administrative requests need. A request whose part is nil
// is rejected.
type ServiceOptions struct {
	Init    func(ctx context.Context, req *api.ClusterInitRequest) (*api.ClusterInitReply, error)
	Members Members
	Support Support
}

// Service runs administrative requests: status, membership, consistency checks and debug reports.
type Service struct {
	*router.Router
	auth *auth.Authorizer
	opts ServiceOptions
}

// NewService returns the service of a node, and registers its peer requests.
func NewService(r *router.Router, a *auth.Authorizer, o ServiceOptions) *Service {
	s := &Service{Router: r, auth: a, opts: o}
	r.Handle(api.KindGroupMark, s.serveMark)
	r.Handle(api.KindGroupFindings, s.serveFindings)
	return s
}

func (r *Service) serveMark(ctx context.Context, body []byte) ([]byte, error) {
	id, k, bad := decodeMark(body)
	return r.AtLeader(id, bad, func(g router.Group) ([]byte, error) {
		index, err := markHere(ctx, g, k)
		return binary.BigEndian.AppendUint64(nil, index), err
	})
}

func (r *Service) serveFindings(ctx context.Context, body []byte) ([]byte, error) {
	group, id, index, e := decodeFindingsRequest(body)
	if e != nil {
		return nil, e
	}
	findings, err := r.findingsHere(ctx, group, id, index)
	if err != nil {
		return nil, r.ToReadError(err, router.Subject{})
	}
	return findings, nil
}
