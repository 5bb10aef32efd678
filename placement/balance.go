package placement

import (
	"slices"

	"github.com/impossibledb/idb/client/api"
)

// Balance is the replicated state of the balancer (package balance): its mode and its recent proposals. With it,
// another node can take over without repeating a move that did not help.
type Balance struct {
	Mode      api.Balance
	Last      uint64     // number of the last proposal
	Proposals []Proposal // in the order of their numbers, at most MaxProposals
}

// MaxProposals bounds the proposals that the state retains.
const MaxProposals = 32

// Proposal is a change that the balancer has made.
type Proposal struct {
	Number uint64
	At     uint64 // Unix time in milliseconds, by the proposer's clock
	What   ProposalKind
	Reason string
	// Moves are retained until the verdict, and afterwards only if it is Undone.
	Moves []ProposedMove
	Count uint64 // of partitions that move
	// Before is the imbalance before the proposal, and Predicted that expected after it, in thousandths.
	Before, Predicted uint64
	Requests          uint64 // per minute, of all groups together
	Verdict           Verdict
	Gained            int64 // the measured reduction of the imbalance, in thousandths
}

// ProposedMove is a partition that changes its group.
type ProposedMove struct {
	Partition PartitionID
	From, To  GroupID
}

// ProposalKind is what a proposal changes.
type ProposalKind uint8

// The numbers are on disk.
const (
	ProposePartitions ProposalKind = 1
	ProposeLeaders    ProposalKind = 2
	ProposeReplicas   ProposalKind = 3
)

func (k ProposalKind) String() string { return [...]string{"", "partitions", "leaders", "replicas"}[k] }

// Verdict is the outcome of a proposal.
type Verdict uint8

// The numbers are on disk.
const (
	Measuring Verdict = 1 // its gain is not known yet
	Helped    Verdict = 2
	Undone    Verdict = 3 // it did not help, and its partitions were moved back
	Idle      Verdict = 4 // most of the load for which it was made has ended
	Done      Verdict = 5 // its gain is not measured
)

func (v Verdict) String() string {
	return [...]string{"", "measuring", "helped", "undone", "idle", "done"}[v]
}

// SetBalance sets the balancer's mode. It is applied at most once per Request.
type SetBalance struct {
	Request api.RequestID
	Mode    api.Balance
}

// Rebalance executes a proposal. Do is applied only if the proposal has the next number and was planned at the
// current epoch.
type Rebalance struct {
	Epoch    Epoch
	Proposal Proposal
	Do       Command // StartMoves, SetLeaders or Arrange
}

// Judge records the verdict and the measured gain of a proposal. Undone also moves its partitions back.
type Judge struct {
	Number  uint64
	Verdict Verdict
	Gained  int64
}

func (c *SetBalance) apply(s *State) *Result {
	if s.Level < Level2 {
		return reject(api.CodeUnavailable, "the balancer cannot work while some nodes run an older version (upgrade them, then retry)")
	}
	if s.Balance.Mode != c.Mode {
		s.Balance.Mode = c.Mode
		s.Catalog++
	}
	return &Result{}
}

// apply recognizes a retried proposal by its number.
func (c *Rebalance) apply(s *State) *Result {
	p := c.Proposal
	switch {
	case p.Number <= s.Balance.Last:
		return &Result{}
	case s.Level < Level2 || p.Number != s.Balance.Last+1 || c.Epoch != s.Epoch:
		return rejectStalePlan()
	case s.Balance.Mode != api.BalanceOn && (c.Do.SetLeaders == nil || s.Leaders != api.LeadersAuto):
		return reject(api.CodeUnavailable, "the balancer is %s", s.Balance.Mode)
	case c.Do.SetLeaders != nil && (c.Do.SetLeaders.Leaders != s.Leaders || c.Do.SetLeaders.Region != s.LeaderRegion):
		return rejectStalePlan() // an operator has changed the leader policy since
	}
	next := *s
	if r := next.step(c.Do); r.Code != api.CodeOK {
		return r
	}
	b := &next.Balance
	b.Last = p.Number
	b.Proposals = append(s.retainedProposals(), p)
	next.Catalog++
	*s = next
	return &Result{}
}

// retainedProposals returns the proposals that remain when another is added. Undone ones are evicted last, because
// the balancer avoids their moves only while it has them.
func (s *State) retainedProposals() []Proposal {
	list := slices.Clone(s.Balance.Proposals)
	for len(list) >= MaxProposals {
		i := slices.IndexFunc(list, func(p Proposal) bool { return p.Verdict != Undone && p.Verdict != Measuring })
		if s.Level < Level3 {
			i = 0
		}
		list = slices.Delete(list, max(i, 0), max(i, 0)+1)
	}
	return list
}

func (c *Judge) apply(s *State) *Result {
	i := slices.IndexFunc(s.Balance.Proposals, func(p Proposal) bool { return p.Number == c.Number })
	if i < 0 || s.Balance.Proposals[i].Verdict != Measuring {
		return &Result{}
	}
	next := *s
	b := &next.Balance
	b.Proposals = slices.Clone(b.Proposals)
	p := &b.Proposals[i]
	p.Verdict, p.Gained = c.Verdict, c.Gained
	if c.Verdict == Undone {
		back := StartMoves{}
		for _, m := range p.Moves {
			if _, there := s.Group(m.From); there && s.Owners[m.Partition] == m.To && s.MoveOf(m.Partition) == nil && !slices.Contains(s.Ending, m.From) {
				back.Moves = append(back.Moves, MoveOrder{m.Partition, m.From})
			}
		}
		if r := next.startMoves(&back); r.Code != api.CodeOK {
			return r
		}
	} else {
		p.Moves = nil
	}
	next.Catalog++
	*s = next
	return &Result{}
}

// Info returns the balancer's state in the form of the client protocol.
func (b *Balance) Info() api.BalanceInfo {
	info := api.BalanceInfo{Balance: b.Mode}
	for i := range b.Proposals {
		info.Proposals = append(info.Proposals, b.Proposals[i].Info())
	}
	return info
}

// Info returns the proposal in the form of the client protocol.
func (p *Proposal) Info() api.ProposalInfo {
	return api.ProposalInfo{
		Number: p.Number, At: p.At, What: p.What.String(), Reason: p.Reason, Partitions: uint32(p.Count),
		Before: uint32(p.Before), Predicted: uint32(p.Predicted), Verdict: p.Verdict.String(), Gained: p.Gained,
	}
}

// The balancer's part ends the record of a state that has one. It follows the moves:
//
//	| section u8 = 65 | mode, last uvarint | n uvarint | that many proposals |
const balanceSection = 65

// isSet reports whether there is anything to encode.
func (b *Balance) isSet() bool { return b.Mode != api.BalanceOff || b.Last != 0 }

func (f *codec) balance(b *Balance) {
	if f.finalSection(balanceSection, b.isSet()) {
		f.balanceMode(&b.Mode)
		number(f, &b.Last)
		f.require(b.isSet(), "a balancer that never was")
		each(f, &b.Proposals, f.proposal)
	}
}

func (f *codec) balanceMode(m *api.Balance) {
	number(f, m)
	f.known(m.Known(), "balancer", uint64(*m))
}

func (f *codec) proposal(p *Proposal) {
	number(f, &p.Number, &p.At)
	number(f, &p.What)
	f.text(&p.Reason)
	each(f, &p.Moves, func(m *ProposedMove) {
		number(f, &m.Partition)
		number(f, &m.From, &m.To)
	})
	number(f, &p.Count, &p.Before, &p.Predicted, &p.Requests)
	f.verdict(&p.Verdict, &p.Gained)
	f.known(p.What <= ProposeReplicas, "a proposal of kind", uint64(p.What))
}

func (f *codec) verdict(v *Verdict, gained *int64) {
	number(f, v)
	zigzag := uint64(*gained)<<1 ^ uint64(*gained>>63)
	number(f, &zigzag)
	set(f, gained, int64(zigzag>>1)^-int64(zigzag&1))
	f.known(*v <= Done, "the verdict", uint64(*v))
}

func (c *SetBalance) fields(f *codec) {
	f.request(&c.Request)
	f.balanceMode(&c.Mode)
}

func (c *SetBalance) traits() traits {
	return traits{
		kind: kindSetBalance, version: accessVersion, level: Level3,
		request: &c.Request, revises: (*State).settingsPart,
	}
}

func (c *SetBalance) describe(*State) (action, collection, detail string) {
	return "set the balancer", "", c.Mode.String()
}

func (c *Rebalance) fields(f *codec) {
	number(f, &c.Epoch)
	f.proposal(&c.Proposal)
	f.nested(&c.Do, kindRebalance, kindBy, kindPayer)
}

func (*Rebalance) traits() traits {
	return traits{kind: kindRebalance, version: accessVersion, level: Level3}
}

func (c *Judge) fields(f *codec) {
	number(f, &c.Number)
	f.verdict(&c.Verdict, &c.Gained)
}

func (*Judge) traits() traits { return traits{kind: kindJudge, version: accessVersion, level: Level3} }
