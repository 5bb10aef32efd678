package exec

import (
	"context"
	"encoding/binary"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm/field"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/shardgroup"
)

// From cluster level 5 on, a node sends its replica's vote along with a read (shardgroup.Vote):
//
//	KindVotedGet: version u8 = 1 | group uvarint | vote | api.GetRequest → api.GetReply
//	vote:         voter, term uvarint

// maxVoterBytes bounds a node's ID with its incarnation.
const maxVoterBytes = 1 << 10

// voteIn returns this node's vote in a group. It is the zero value without a replica, and while the leader may be
// of a version that takes none.
func (r *Executor) voteIn(v *placement.View, id placement.GroupID) shardgroup.Vote {
	g, ok := r.Opts.Groups.Group(id)
	if !ok || v.Level < placement.Level5 {
		return shardgroup.Vote{}
	}
	return g.Vote()
}

func appendVote(dst []byte, v shardgroup.Vote) []byte {
	return binary.AppendUvarint(field.AppendBytes(dst, v.Voter), v.Term)
}

func readVote(d *field.Reader) shardgroup.Vote {
	return shardgroup.Vote{Voter: d.Text(maxVoterBytes), Term: d.Uvarint()}
}

// encodeGet returns the request for the leader of a group, which has all of its documents.
func (r *Executor) encodeGet(v *placement.View, id placement.GroupID, req *api.GetRequest) (api.Kind, []byte) {
	vote := r.voteIn(v, id)
	if vote.Term == 0 || req.AtTime != 0 {
		return api.KindGet, api.Append(nil, req)
	}
	head := binary.AppendUvarint([]byte{router.PeerVersion}, uint64(id))
	return api.KindVotedGet, api.Append(appendVote(head, vote), req)
}

// groupVote is a vote that counts in one group.
type groupVote struct {
	group placement.GroupID
	vote  shardgroup.Vote
}

// serveVotedGet serves KindVotedGet.
func (r *Executor) serveVotedGet(ctx context.Context, body []byte) ([]byte, error) {
	d := router.ReadPeer(body)
	voted := groupVote{placement.GroupID(d.Uvarint32()), readVote(&d.Reader)}
	var req api.GetRequest
	err := d.Err()
	if err == nil {
		err = api.Decode(d.B, &req)
	}
	if bad := router.Malformed(err, "get"); bad != nil {
		return nil, bad
	}
	if e := r.CheckForwarded(true, req.Collection, req.Epoch); e != nil {
		return nil, e
	}
	reply, e := r.get(ctx, &req, voted)
	if stale := r.CheckForwarded(true, req.Collection, req.Epoch); stale != nil {
		return nil, stale
	}
	if e != nil {
		return nil, e
	}
	return api.Append(nil, reply), nil
}
