package leader

// Votes counts the responses to a leadership confirmation. Each voter reports whether its term is at most the
// leader's.
//
// Safety argument: the confirmation begins when the leader records its term T and commit index C. Suppose that a
// quorum of voters responds, to requests sent after that point, that their term is at most T. A leader of a later
// term needs the votes of a quorum, which overlaps this one. The common voter had not voted in a later term when it
// responded. So no later leader existed when the confirmation began, and every entry acknowledged by then is at or
// below C.
type Votes struct {
	need    int // yes votes still missing
	open    int // responses outstanding, including voters not queried yet
	decided bool
}

// Verdict is the state of a confirmation after a vote.
type Verdict uint8

const (
	Open Verdict = iota // more responses are needed
	Won                 // this response completed a quorum
	Lost                // this response made a quorum impossible
	Over                // an earlier response decided it
)

// NewVotes starts a count among the given number of voters. self is set if the leader is one of them. The verdict is
// Won if the leader alone is a quorum.
func NewVotes(voters int, self bool) (Votes, Verdict) {
	r := Votes{need: voters/2 + 1, open: voters}
	if self {
		r.need--
		r.open--
	}
	if r.need <= 0 {
		r.decided = true
		return r, Won
	}
	return r, Open
}

// Need returns how many yes votes are missing.
func (r *Votes) Need() int { return r.need }

// Decided reports whether the confirmation is won or lost.
func (r *Votes) Decided() bool { return r.decided }

// Vote counts one voter's response. A missing response counts as no.
func (r *Votes) Vote(yes bool) Verdict {
	r.open--
	if yes {
		r.need--
	}
	switch {
	case r.decided:
		return Over
	case r.need <= 0:
		r.decided = true
		return Won
	case r.need > r.open:
		r.decided = true
		return Lost
	}
	return Open
}
