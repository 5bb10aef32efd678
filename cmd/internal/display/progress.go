package display

import (
	"fmt"
	"io"
	"strings"
	"sync"
	"time"
)

const (
	barEvery  = 100 * time.Millisecond // on a terminal
	lineEvery = 5 * time.Second        // elsewhere
)

// Progress shows how far something is: a line that redraws itself on a
// terminal, a line now and then elsewhere.
type Progress struct {
	w       io.Writer
	columns int       // of the terminal; 0: not a terminal
	after   time.Time // nothing is drawn before, and the line is erased at the end; zero: it stays
	text    func(columns int) string

	mu    sync.Mutex
	drawn bool // a bar is on the screen

	closed sync.Once
	stop   chan struct{}
	done   chan struct{}
}

// StartProgress begins to show documents of an import or export. total is of
// bytes, 0 if it is not known. Close ends it.
func StartProgress(w io.Writer, label string, total int64, sample func() (bytes, docs int64)) *Progress {
	started := time.Now()
	return StartLine(w, func(columns int) string {
		bytes, docs := sample()
		return ProgressText(label, bytes, total, docs, time.Since(started), columns)
	})
}

// StartLine begins to show any text.
func StartLine(w io.Writer, text func(columns int) string) *Progress {
	return draw(&Progress{w: w, text: text})
}

// QuietTime is how long a command may take before a brief line is drawn.
const QuietTime = time.Second

// StartBrief is StartLine for what mostly is done soon.
func StartBrief(w io.Writer, text func(columns int) string) *Progress {
	return draw(&Progress{w: w, text: text, after: time.Now().Add(QuietTime)})
}

func draw(p *Progress) *Progress {
	p.stop, p.done = make(chan struct{}), make(chan struct{})
	p.columns, _ = Terminal(p.w)
	go p.run()
	return p
}

func (p *Progress) run() {
	defer close(p.done)
	every := lineEvery
	if p.columns > 0 {
		every = barEvery
	}
	tick := time.NewTicker(every)
	defer tick.Stop()
	for {
		select {
		case <-p.stop:
			return
		case <-tick.C:
			if time.Now().Before(p.after) {
				continue
			}
			p.mu.Lock()
			p.drawLocked()
			p.mu.Unlock()
		}
	}
}

// Line writes a whole line above the bar.
func (p *Progress) Line(format string, args ...any) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.eraseLocked()
	fmt.Fprintf(p.w, format+"\n", args...)
}

// Close draws the last state, leaves it on the screen and ends. It may be
// called more than once.
func (p *Progress) Close() { p.closed.Do(p.finish) }

func (p *Progress) finish() {
	close(p.stop)
	<-p.done
	switch {
	case !p.after.IsZero():
		p.eraseLocked()
	case p.columns > 0:
		p.drawLocked()
		fmt.Fprintln(p.w)
	}
}

func (p *Progress) eraseLocked() {
	if p.drawn {
		fmt.Fprint(Unfiltered(p.w), "\r\x1b[K")
		p.drawn = false
	}
}

func (p *Progress) drawLocked() {
	text := p.text(p.columns)
	if p.columns == 0 {
		fmt.Fprintln(p.w, text)
		return
	}
	text = Escape(text)
	if r := []rune(text); len(r) >= p.columns { // a wrapped bar cannot be erased
		text = string(r[:p.columns-1])
	}
	fmt.Fprint(Unfiltered(p.w), "\r"+text+"\x1b[K")
	p.drawn = true
}

// ProgressText is one state: with columns a bar, without them a sentence.
//
//	cities  ███████████░░░░░░░░░   53%   91,210 documents   27,300/s   3s left
func ProgressText(label string, bytes, total, docs int64, elapsed time.Duration, columns int) string {
	rate := 0.0
	if s := elapsed.Seconds(); s > 0 {
		rate = float64(docs) / s
	}
	facts := fmt.Sprintf("%s documents   %s/s", Thousands(docs), Thousands(int64(rate)))
	if total <= 0 {
		return label + "   " + facts
	}
	part := min(max(float64(bytes)/float64(total), 0), 1)
	facts = fmt.Sprintf("%3.0f%%   %s", part*100, facts)
	if part > 0.01 && part < 1 {
		left := time.Duration(float64(elapsed) * (1 - part) / part).Round(time.Second)
		facts += fmt.Sprintf("   %s left", left)
	}
	// Room for facts that grow by a few letters, so that the bar keeps its width.
	const factsRoom = 58
	width := min(columns-len(label)-factsRoom, 40)
	if width < 8 {
		return label + "   " + facts
	}
	full := int(part * float64(width))
	return label + "  " + strings.Repeat("█", full) + strings.Repeat("░", width-full) + "  " + facts
}
