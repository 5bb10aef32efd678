package client

import (
	"cmp"
	"context"
	"errors"
	"slices"

	"github.com/impossibledb/idb/client/api"
)

// ErrBranchNotFound means that no database of that name is a branch that the user may see.
var ErrBranchNotFound = errors.New("client: branch not found")

// Branch is a database that began as a copy of collections of another one. MongoDB's drivers use it by
// its Name, and this client by the names that Collection returns.
type Branch struct {
	Name    string
	Source  string    // the database that was copied
	At      Timestamp // of the copy
	Sources []string  // the collections that were copied, by their names in Source
}

// Collection returns the name that a collection of the source has in the branch.
func (b Branch) Collection(source string) string { return api.InDatabase(b.Name, source) }

// BranchOptions say what CreateBranch copies.
type BranchOptions struct {
	// Collections must be of one database. Empty: all that Database had at the time of the copy.
	Collections []string
	// Database is used without Collections. Empty: the collections whose names have no dot.
	Database string
	// At is the timestamp of the copy. Zero: when the job starts.
	At Timestamp
	// ID names the job, so that it can be submitted again safely. Empty: a generated one.
	ID string
}

// CreateBranch submits a job that copies collections as of one timestamp, with their options, indexes and
// schemas, into the new database name. They all appear when the job succeeds (WaitJob). It needs the
// read permission on the sources, and manage on the copies.
func (db *DB) CreateBranch(ctx context.Context, name string, o BranchOptions) (JobInfo, error) {
	const op = "create branch"
	args := api.BranchArgs{Name: name, Collections: o.Collections, At: uint64(o.At)}
	switch {
	case len(o.Collections) > 0 && o.Database != "":
		return JobInfo{}, refused(api.CodeBadRequest, op, name, "", "give either collections or a database")
	case o.Database == "":
		o.Database = api.DefaultDatabase
	}
	if len(o.Collections) == 0 {
		all, err := db.describeDatabase(ctx, op, o.Database, api.DescribeRequest{Policies: true, NamedAt: uint64(o.At)})
		if err != nil {
			return JobInfo{}, err
		}
		for _, d := range all {
			if d.View == nil && d.Policy(api.PolicyKeyVault) == nil && (o.At == 0 || d.Collection.CreatedAt <= uint64(o.At)) {
				args.Collections = append(args.Collections, d.Collection.Name)
			}
		}
		if len(args.Collections) == 0 {
			return JobInfo{}, refused(api.CodeCollectionNotFound, op, name, "", "the database %s has no collections to copy", o.Database)
		}
	}
	return db.submit(ctx, o.ID, api.JobBranch, args)
}

// describeDatabase describes the collections and views of a database, or of all if it is empty.
func (db *DB) describeDatabase(ctx context.Context, op, database string, req api.DescribeRequest) ([]api.Descriptor, error) {
	req.Database = cmp.Or(database, req.Database)
	req.Paged = req.Name == "" && !req.Dropped
	var all []api.Descriptor
	for {
		var reply api.DescribeReply
		if err := db.control(ctx, op, api.KindDescribe, &req, &reply); err != nil {
			return nil, err
		}
		all = append(all, reply.Descriptors...)
		if reply.Next == "" {
			break
		}
		req.After = reply.Next
	}
	return slices.DeleteFunc(all, func(d api.Descriptor) bool { // an older server ignores Database
		return req.Database != "" && api.DatabaseOf(d.Collection.Name) != req.Database
	}), nil
}

// branchOf returns the branch that a collection was copied for, if it is still in it.
func branchOf(d *api.Descriptor) (Branch, bool) {
	var origin api.BranchOrigin
	p := d.Policy(api.PolicyBranch)
	if p == nil || Raw(p.Body).Decode(&origin) != nil || origin.Name != api.DatabaseOf(d.Collection.Name) || len(origin.Collections) == 0 {
		return Branch{}, false
	}
	return Branch{Name: origin.Name, Source: api.DatabaseOf(origin.Collections[0]), At: Timestamp(origin.At), Sources: origin.Collections}, true
}

func branchesOf(all []api.Descriptor) (branches []Branch) {
	for i := range all {
		if b, ok := branchOf(&all[i]); ok && (branches == nil || branches[len(branches)-1].Name != b.Name) {
			branches = append(branches, b)
		}
	}
	return branches
}

// Branches lists the branches of which the user may read or manage a collection.
func (db *DB) Branches(ctx context.Context) ([]Branch, error) {
	all, err := db.describeDatabase(ctx, "list branches", "", api.DescribeRequest{Policies: true})
	return branchesOf(all), err
}

// Branch describes one branch, or fails with ErrBranchNotFound.
func (db *DB) Branch(ctx context.Context, name string) (Branch, error) {
	b, _, err := db.describeBranch(ctx, "get branch", name)
	return b, err
}

func (db *DB) describeBranch(ctx context.Context, op, name string) (Branch, []api.Descriptor, error) {
	all, err := db.describeDatabase(ctx, op, name, api.DescribeRequest{Policies: true})
	if err != nil {
		return Branch{}, nil, err
	}
	if branches := branchesOf(all); name != "" && len(branches) > 0 {
		return branches[0], all, nil
	}
	e := refused(api.CodeCollectionNotFound, op, name, "", "there is no such branch (see idb branch list)")
	return Branch{}, nil, e.causedBy(ErrBranchNotFound)
}

// DropBranch drops every collection and view of a branch, including those created in it. It rejects a
// database that is not a branch. If it fails, it can be called again to drop the rest.
func (db *DB) DropBranch(ctx context.Context, name string) error {
	_, all, err := db.describeBranch(ctx, "drop branch", name)
	if err != nil {
		return err
	}
	for i := range all {
		if all[i].Policy(api.PolicyReferences) == nil {
			continue
		}
		// A referenced collection cannot be dropped.
		if _, err := db.Collection(all[i].Collection.Name).SetPolicy(ctx, api.PolicyChange{Kind: api.PolicyReferences}); err != nil {
			return err
		}
	}
	for _, copies := range []bool{false, true} { // the copies last, because they mark the branch
		for i := range all {
			if _, copied := branchOf(&all[i]); copied != copies {
				continue
			}
			_, err := db.alter(ctx, "drop branch", api.AlterRequest{Name: all[i].Collection.Name, Action: api.AlterDrop})
			if err != nil && !errors.Is(err, ErrCollectionNotFound) {
				return err
			}
		}
	}
	return nil
}
