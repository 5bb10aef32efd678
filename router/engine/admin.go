package engine

import (
	"context"

	"github.com/impossibledb/idb/client/api"
)

// Settings changes the cluster's settings.
func (s *Session) Settings(ctx context.Context, req *api.SettingsRequest) (*api.Settings, *api.Error) {
	return runAs(ctx, s, api.KindSettings, req, s.e.settings)
}

// Leaders changes the placement of leaders.
func (s *Session) Leaders(ctx context.Context, req *api.LeadersRequest) (*api.Topology, *api.Error) {
	return run(ctx, s, api.KindLeaders, req, s.e.placeLeaders)
}

// InitCluster forms a cluster.
func (s *Session) InitCluster(ctx context.Context, req *api.ClusterInitRequest) (*api.ClusterInitReply, *api.Error) {
	return run(ctx, s, api.KindClusterInit, req, s.e.Admin.ClusterInit)
}

// Members changes nodes or replicas.
func (s *Session) Members(ctx context.Context, req *api.MembersRequest) (*api.MembersReply, *api.Error) {
	reply, e := run(ctx, s, api.KindMembers, req, s.e.Admin.Members)
	if e == nil && req.Act == api.ActFinalize {
		_, e = s.e.catalogToChange(ctx, "the catalog") // it folds the stored definitions
	}
	return reply, e
}

// Join admits a new node.
func (s *Session) Join(ctx context.Context, req *api.JoinRequest) (*api.JoinReply, *api.Error) {
	return run(ctx, s, api.KindJoin, req, s.e.Admin.Join)
}

// ScheduleBackups changes the backup schedule.
func (s *Session) ScheduleBackups(ctx context.Context, req *api.CopiesRequest) (*api.CopiesInfo, *api.Error) {
	return runAs(ctx, s, api.KindCopies, req, s.e.scheduleBackups)
}

// Check compares the replicas of a shard group.
func (s *Session) Check(ctx context.Context, req *api.CheckRequest) (*api.CheckReply, *api.Error) {
	return run(ctx, s, api.KindCheck, req, s.e.Admin.Check)
}

// Transactions lists the transactions in progress.
func (s *Session) Transactions(ctx context.Context, req *api.TxnListRequest) (*api.TxnList, *api.Error) {
	return run(ctx, s, api.KindTxnList, req, s.e.Commits.ListTxns)
}

// AbortTransaction aborts an undecided transaction.
func (s *Session) AbortTransaction(ctx context.Context, req *api.TxnAbortRequest) (*api.TxnAbortReply, *api.Error) {
	return run(ctx, s, api.KindTxnAbort, req, s.e.Commits.AbortTxn)
}

// QueryStats returns statistics by query shape.
func (s *Session) QueryStats(ctx context.Context, req *api.QueriesRequest) (*api.QueriesReply, *api.Error) {
	return run(ctx, s, api.KindQueries, req, infallible(s.e.Reads.ListQueries))
}

// Running lists or cancels running queries.
func (s *Session) Running(ctx context.Context, req *api.RunningRequest) (*api.RunningReply, *api.Error) {
	return run(ctx, s, api.KindRunning, req, infallible(s.e.Reads.ListRunning))
}

// Report returns a part of a node's debug report.
func (s *Session) Report(ctx context.Context, req *api.ReportRequest) (*api.ReportReply, *api.Error) {
	return run(ctx, s, api.KindReport, req, s.e.Admin.Report)
}

// Record records the requests that a node receives.
func (s *Session) Record(ctx context.Context, req *api.RecordRequest) (*api.RecordPage, *api.Error) {
	return runAs(ctx, s, api.KindRecord, req, s.e.Admin.Record)
}

// Access lists or changes users, roles and providers.
func (s *Session) Access(ctx context.Context, req *api.AccessRequest) (*api.AccessReply, *api.Error) {
	return runAs(ctx, s, api.KindAccess, req, s.e.Auth.Access)
}

// Audit reads the audit log.
func (s *Session) Audit(ctx context.Context, req *api.AuditRequest) (*api.AuditPage, *api.Error) {
	return run(ctx, s, api.KindAudit, req, s.e.Auth.Audit)
}

// SetAudit changes what is audited in a collection.
func (s *Session) SetAudit(ctx context.Context, req *api.SetAuditRequest) (*api.CollectionInfo, *api.Error) {
	return run(ctx, s, api.KindSetAudit, req, s.e.Auth.SetAudit)
}

// Login runs one step of a login.
func (s *Session) Login(ctx context.Context, req *api.LoginRequest) (*api.LoginReply, *api.Error) {
	return runAs(ctx, s, api.KindLogin, req, s.e.Auth.Login)
}

// ClusterStatus returns the status of all nodes.
func (s *Session) ClusterStatus(ctx context.Context) (*api.ClusterStatus, *api.Error) {
	return run(ctx, s, api.KindClusterStatus, api.Message(nil), func(ctx context.Context, _ api.Message) (*api.ClusterStatus, *api.Error) {
		status := s.e.Admin.ClusterStatus(ctx)
		for i := range status.Nodes {
			s.e.Auth.RedactHotDocuments(s.caller, &status.Nodes[i].Status)
		}
		return status, nil
	})
}

// NodeStatus returns the status of this node. Without a login it says only whether the node is ready.
func (s *Session) NodeStatus(ctx context.Context) *api.NodeStatus {
	status := s.e.Opts.Status(ctx)
	if s.e.Auth.Stranger(s.caller) {
		status = api.NodeStatus{Node: status.Node, Ready: status.Ready}
	}
	s.e.Auth.RedactHotDocuments(s.caller, &status)
	return &status
}
