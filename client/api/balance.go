package api

import (
	"fmt"
	"strconv"
)

// This file has what clients see of the balancer.

// Balance says what the balancer may do.
type Balance uint32

const (
	// BalanceOff: no partition moves by itself, and no loads are compared.
	BalanceOff Balance = 0
	// BalanceDryRun: the balancer says what it would do, and does nothing.
	BalanceDryRun Balance = 1
	// BalanceOn: the balancer moves partitions, replicas and leaders.
	BalanceOn Balance = 2
)

// Known says that the value is one of the constants.
func (b Balance) Known() bool { return b <= BalanceOn }

// String is "off", "dry-run", "on", or the number of one that is not known here.
func (b Balance) String() string {
	if b.Known() {
		return [...]string{"off", "dry-run", "on"}[b]
	}
	return strconv.FormatUint(uint64(b), 10)
}

// ParseBalance is the reverse of String, of the constants.
func ParseBalance(s string) (Balance, error) {
	for b := BalanceOff; b.Known(); b++ {
		if s == b.String() {
			return b, nil
		}
	}
	return 0, fmt.Errorf("%q: choose off, dry-run or on", s)
}

// MarshalText is String, so that JSON has the word.
func (b Balance) MarshalText() ([]byte, error) { return []byte(b.String()), nil }

// UnmarshalText is ParseBalance.
func (b *Balance) UnmarshalText(text []byte) (err error) {
	*b, err = ParseBalance(string(text))
	return err
}

// BalanceInfo is what the cluster remembers of the balancer.
type BalanceInfo struct {
	Balance   Balance
	Proposals []ProposalInfo // that were carried out, in the order of time
}

// ProposalInfo is one change that the balancer proposed.
type ProposalInfo struct {
	Number     uint64 // 0: it was not carried out
	At         uint64 // Unix time in milliseconds
	What       string // "partitions", "leaders" or "replicas"
	Reason     string
	Partitions uint32 // that move
	// Before is how uneven the shard groups were, and Predicted how uneven they were to be
	// afterwards, in thousandths: 0 is even, and 1000 that one has everything or nothing.
	Before, Predicted uint32
	// Verdict is what became of it: "measuring", "helped", "undone", "idle" (there was no load
	// any more to judge by), or "done" where nothing is measured. Gained is by how much the
	// groups were more even than they would have been without it, in thousandths.
	Verdict string
	Gained  int64
}

// BalancerInfo is what the node knows that compares the loads.
type BalancerInfo struct {
	Measuring bool   // this node does it; the others say nothing here
	State     string // what the balancer waits for, or why it does nothing
	Uneven    uint32 // how uneven the shard groups are, as ProposalInfo.Before has it
	Groups    []GroupLoad
	Hot       []HotDocument  // that no move can help
	Would     []ProposalInfo // in a dry run: what it would do now
}

// GroupLoad is the load of a shard group.
type GroupLoad struct {
	ID               uint32
	Documents, Bytes uint64
	Reads, Writes    uint64 // of documents, a minute
}

// HotDocument is a document that has a large part of its shard group's load.
type HotDocument struct {
	Collection string
	ID         string
	Partition  uint32
	Group      uint32
	Share      uint32 // of the group's reads and writes, in thousandths
}
