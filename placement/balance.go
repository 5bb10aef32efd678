package placement

import (
	"errors"
	"fmt"
	"slices"

	"github.com/impossibledb/idb/client/api"
)

// Balance is what the placement group remembers of the balancer (package balance): what it may
// do, and what it did. So another node can go on with it, and repeats no mistake.
type Balance struct {
	Mode      api.Balance
	Last      uint64     // number of the last proposal
	Proposals []Proposal // in the order of their numbers, at most MaxProposals
}

// MaxProposals is how many proposals are remembered.
const MaxProposals = 32

// Proposal is a change that the balancer had carried out.
type Proposal struct {
	Number uint64
	At     uint64 // Unix time in milliseconds, by the proposer's clock
	What   ProposalKind
	Reason string
	// Moves are kept until the verdict, and of what was undone.
	Moves []ProposedMove
	Count uint64 // of partitions that move
	// How uneven the groups were, and were to be afterwards, in thousandths.
	Before, Predicted uint64
	Requests          uint64 // of all groups together, a minute
	Verdict           Verdict
	Gained            int64 // in thousandths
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

// Verdict is what became of a proposal.
type Verdict uint8

// The numbers are on disk.
const (
	Measuring Verdict = 1 // its gain is not known yet
	Helped    Verdict = 2
	Undone    Verdict = 3 // it did not help: its partitions went back
	Idle      Verdict = 4 // most of the load has gone that it was made for
	Done      Verdict = 5 // nothing is measured
)

func (v Verdict) String() string {
	return [...]string{"", "measuring", "helped", "undone", "idle", "done"}[v]
}

// SetBalance says what the balancer may do. Under one Request it is done once.
type SetBalance struct {
	Request api.RequestID
	Mode    api.Balance
}

// Rebalance carries out a proposal: Do is done if the proposal is the next one, and was made for
// the present map.
type Rebalance struct {
	Epoch    Epoch
	Proposal Proposal
	Do       Command // StartMoves, SetLeaders or Arrange
}

// Judge notes what a proposal has brought. With Undone its partitions go back.
type Judge struct {
	Number  uint64
	Verdict Verdict
	Gained  int64
}

func (c *SetBalance) apply(s *State) *Result {
	if s.Level < Level2 {
		return refuse(api.CodeUnavailable, "the balancer cannot work while some nodes run an older version (upgrade them, then retry)")
	}
	if s.Balance.Mode != c.Mode {
		s.Balance.Mode = c.Mode
		s.Catalog++
	}
	return &Result{}
}

// apply may get a proposal twice, if the answer to the first was lost: the number tells.
func (c *Rebalance) apply(s *State) *Result {
	p := c.Proposal
	switch {
	case p.Number <= s.Balance.Last:
		return &Result{}
	case s.Level < Level2 || p.Number != s.Balance.Last+1 || c.Epoch != s.Epoch:
		return errPlanAgain()
	case s.Balance.Mode != api.BalanceOn && (c.Do.SetLeaders == nil || s.Leaders != api.LeadersAuto):
		return refuse(api.CodeUnavailable, "the balancer is %s", s.Balance.Mode)
	case c.Do.SetLeaders != nil && (c.Do.SetLeaders.Leaders != s.Leaders || c.Do.SetLeaders.Region != s.LeaderRegion):
		return errPlanAgain() // an operator wants them elsewhere now
	}
	next := *s
	if r := next.step(c.Do); r.Code != api.CodeOK {
		return r
	}
	b := &next.Balance
	b.Last = p.Number
	b.Proposals = append(s.remembered(), p)
	next.Catalog++
	*s = next
	return &Result{}
}

// remembered are the proposals that are kept when one more comes. What was undone stays longer than what was
// not, for the balancer does not try it again as long as it knows of it.
func (s *State) remembered() []Proposal {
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

// Info is what clients see of it.
func (b *Balance) Info() api.BalanceInfo {
	info := api.BalanceInfo{Balance: b.Mode}
	for i := range b.Proposals {
		info.Proposals = append(info.Proposals, b.Proposals[i].Info())
	}
	return info
}

// Info is the proposal as clients see it.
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

// known says that there is something to write.
func (b *Balance) known() bool { return b.Mode != api.BalanceOff || b.Last != 0 }

func (e *encoder) balance(b *Balance) {
	if !b.known() {
		return
	}
	e.b = append(e.b, balanceSection)
	e.uint(uint64(b.Mode))
	e.uint(b.Last)
	e.uint(uint64(len(b.Proposals)))
	for i := range b.Proposals {
		e.proposal(&b.Proposals[i])
	}
}

func (d *decoder) balance(b *Balance) {
	if len(d.B) == 0 {
		return
	}
	if v := d.U8(); v != balanceSection {
		d.Stop(fmt.Errorf("%w: a section %d at the end of the state", ErrNewer, v))
		return
	}
	b.Mode, b.Last = d.balanceMode(), d.Uvarint()
	if !b.known() {
		d.Fail(errors.New("a balancer that never was"))
	}
	for range d.count() {
		if b.Proposals = append(b.Proposals, d.proposal()); d.Err() != nil {
			return
		}
	}
}

func (d *decoder) balanceMode() api.Balance {
	m := api.Balance(d.Uvarint32())
	if !m.Known() {
		d.Stop(fmt.Errorf("%w: balancer %d", ErrNewer, m))
	}
	return m
}

func (e *encoder) proposal(p *Proposal) {
	e.uint(p.Number)
	e.uint(p.At)
	e.uint(uint64(p.What))
	e.str(p.Reason)
	e.uint(uint64(len(p.Moves)))
	for _, m := range p.Moves {
		e.uint(uint64(m.Partition))
		e.uint(uint64(m.From))
		e.uint(uint64(m.To))
	}
	for _, v := range [...]uint64{p.Count, p.Before, p.Predicted, p.Requests, uint64(p.Verdict), signed(p.Gained)} {
		e.uint(v)
	}
}

func (d *decoder) proposal() (p Proposal) {
	p.Number, p.At = d.Uvarint(), d.Uvarint()
	what := d.Uvarint()
	p.Reason = d.str()
	for range d.count() {
		p.Moves = append(p.Moves, ProposedMove{PartitionID(d.Uvarint32()), GroupID(d.Uvarint32()), GroupID(d.Uvarint32())})
		if d.Err() != nil {
			return Proposal{}
		}
	}
	p.Count, p.Before, p.Predicted, p.Requests = d.Uvarint(), d.Uvarint(), d.Uvarint(), d.Uvarint()
	verdict := d.Uvarint()
	p.Gained = unsigned(d.Uvarint())
	if what > uint64(ProposeReplicas) || verdict > uint64(Done) {
		d.Stop(fmt.Errorf("%w: a proposal of kind %d with the verdict %d", ErrNewer, what, verdict))
		return Proposal{}
	}
	p.What, p.Verdict = ProposalKind(what), Verdict(verdict)
	return p
}

// signed has small numbers of either sign in few bytes; unsigned is the reverse.
func signed(v int64) uint64   { return uint64(v)<<1 ^ uint64(v>>63) }
func unsigned(v uint64) int64 { return int64(v>>1) ^ -int64(v&1) }

func (c *SetBalance) encode() []byte {
	e := newAccessEncoder(kindSetBalance)
	e.request(c.Request)
	e.uint(uint64(c.Mode))
	return e.b
}

func (c *SetBalance) traits() traits {
	return traits{kind: kindSetBalance, level: Level3, request: &c.Request, revises: (*State).settingsPart}
}

func (c *SetBalance) describe(*State) (action, collection, detail string) {
	return "set the balancer", "", c.Mode.String()
}

func (c *SetBalance) decode(d *decoder) {
	*c = SetBalance{Request: d.request(), Mode: d.balanceMode()}
}

func (c *Rebalance) encode() []byte {
	e := newAccessEncoder(kindRebalance)
	e.uint(uint64(c.Epoch))
	e.proposal(&c.Proposal)
	e.str(string(c.Do.Encode()))
	return e.b
}

func (*Rebalance) traits() traits { return traits{kind: kindRebalance, level: Level3} }

func (c *Rebalance) decode(d *decoder) {
	c.Epoch, c.Proposal = Epoch(d.Uvarint()), d.proposal()
	inner := d.str()
	if d.done() != nil {
		return
	}
	if len(inner) > 1 && (inner[1] == kindRebalance || inner[1] == kindBy) {
		d.Stop(fmt.Errorf("%w: a proposal within another", ErrDamaged))
		return
	}
	var err error
	if c.Do, err = DecodeCommand([]byte(inner)); err != nil {
		d.Stop(err)
	}
}

func (c *Judge) encode() []byte {
	e := newAccessEncoder(kindJudge)
	e.uint(c.Number)
	e.uint(uint64(c.Verdict))
	e.uint(signed(c.Gained))
	return e.b
}

func (*Judge) traits() traits { return traits{kind: kindJudge, level: Level3} }

func (c *Judge) decode(d *decoder) {
	*c = Judge{Number: d.Uvarint()}
	verdict := d.Uvarint()
	if c.Gained = unsigned(d.Uvarint()); verdict > uint64(Done) {
		d.Stop(fmt.Errorf("%w: the verdict %d", ErrNewer, verdict))
	}
	c.Verdict = Verdict(verdict)
}
