package engine

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
)

// rewrittenPrefix begins the counters that name the nodes which a job has finished.
const rewrittenPrefix = "rewritten."

// Encryption says how many bytes of each node's files are under which key.
func (s *Session) Encryption(ctx context.Context, req *api.EncryptionRequest) (*api.EncryptionReply, *api.Error) {
	return run(ctx, s, api.KindEncryption, req, infallible(s.e.Admin.Encryption))
}

// RewriteFiles has every node rewrite its files, so that none contains what was deleted before the call.
// It counts as one Step, and returns a transient error while a node is down.
func (j *Job) RewriteFiles(ctx context.Context) error {
	return j.rewrite(ctx, false)
}

// rewrite visits one node at a time, so that a quorum of each group is not slowed down.
func (j *Job) rewrite(ctx context.Context, rotate bool) error {
	if j.finished() {
		return nil
	}
	v, e := j.e.CurrentView(ctx, "")
	if e != nil {
		return e
	}
	barrier, err := j.e.Admin.Barrier(ctx, v)
	if err != nil {
		return err
	}
	for i, n := range v.Nodes {
		counter := rewrittenPrefix + string(n.ID)
		if j.Value(counter) != 0 {
			continue
		}
		if err := j.e.Admin.Rewrite(ctx, n.ID, fmt.Sprint(j.Key, j.calls), barrier, rotate); err != nil {
			return err
		}
		b := Batch{next: j.progress.clone()}
		b.Add(counter, 1)
		if rotate {
			b.next.Done, b.next.Total = uint64(i+1), uint64(len(v.Nodes))
		}
		if err := j.store(ctx, b.next); err != nil {
			return err
		}
	}
	next := j.progress.clone()
	maps.DeleteFunc(next.Values, func(name string, _ uint64) bool { return strings.HasPrefix(name, rewrittenPrefix) })
	next.Steps++
	return j.store(ctx, next)
}

func checkRotate(ctx context.Context, s *Session, args doc.Raw) (collection, description string, err error) {
	if err := s.Require(api.RightOperate, ""); err != nil {
		return "", "", err
	}
	if err := DecodeArgs(args, &struct{}{}); err != nil {
		return "", "", err
	}
	nodes := s.e.Admin.Encryption(ctx, &api.EncryptionRequest{}).Nodes
	if !slices.ContainsFunc(nodes, func(n api.NodeEncryption) bool { return n.Enabled || n.Error != "" }) {
		return "", "", api.Refuse(api.CodeBadClusterRequest, "no node is encrypted (restart each with --encryption-key-file or --encryption-key-command)")
	}
	return "", "rotate the encryption keys", nil
}

func runRotate(ctx context.Context, j *Job) error {
	if err := j.Session.Require(api.RightOperate, ""); err != nil {
		return err
	}
	return j.rewrite(ctx, true)
}
