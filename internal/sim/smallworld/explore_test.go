package smallworld

import (
	"fmt"
	"runtime/debug"

	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// Result summarizes an exploration.
type Result struct {
	Depth   int // all interleavings of this many choices were explored
	States  int // different states within that depth
	Merged  int // choices that led to a known state
	Settled int // states checked for convergence, over all iterations
	Problem *Problem
}

// Problem is a counterexample: a sequence of steps that leads to a failure.
type Problem struct {
	Why   string
	Steps []string
}

// Error describes the failure and lists the steps.
func (p *Problem) Error() string {
	text := p.Why
	for i, s := range p.Steps {
		text += fmt.Sprintf("\n  %2d %s", i+1, s)
	}
	return text
}

// choice is one transition: performing an act of the plan, delivering the first message of a link
// or, if no message is in flight, firing the next timer.
type choice struct {
	kind kind
	arg  int
}

type kind uint8

const (
	actNow kind = iota
	deliverFirst
	tickOn
)

// explorer is a depth-limited, depth-first search over interleavings.
type explorer struct {
	plan   Plan
	bounds Bounds
	seen   map[uint64]struct{}
	path   []choice
	result Result
}

// stride is the depth increment of the iterative deepening.
const stride = 2

// Explore searches all interleavings of a plan by iterative deepening, until it reaches the bounds
// or finds a problem.
func Explore(p Plan, b Bounds) (r Result, err error) {
	settled := 0
	for depth := min(stride, b.Depth); ; depth = min(depth+stride, b.Depth) {
		before := r.States
		if r, err = search(p, Bounds{Depth: depth, Patience: b.Patience}); err != nil {
			return r, err
		}
		settled += r.Settled
		r.Settled = settled
		// Estimate the factor by which the next iteration would multiply the states.
		growth := r.States / max(1, before)
		exhausted := depth == b.Depth || r.States == before
		tooLarge := before > 0 && growth*r.States > b.States
		if r.Problem != nil || exhausted || tooLarge {
			return r, nil
		}
	}
}

func search(p Plan, b Bounds) (Result, error) {
	x := &explorer{plan: p, bounds: b, seen: make(map[uint64]struct{})}
	x.result.Depth = b.Depth
	s, err := newScene(&x.plan)
	if err != nil {
		return Result{}, err
	}
	x.visit(s)
	return x.result, nil
}

// visit explores from s, the state reached by x.path. It modifies s, so the caller must not reuse
// s.
func (x *explorer) visit(s *scene) {
	h := s.hash()
	if _, again := x.seen[h]; again {
		x.result.Merged++
		return
	}
	x.seen[h] = struct{}{}
	x.result.States++
	choices := s.choices()
	if len(x.path) == x.bounds.Depth || len(choices) == 0 {
		x.settle(s)
		return
	}
	for i, c := range choices {
		if x.result.Problem != nil {
			return
		}
		if i > 0 {
			s = x.replay()
		}
		x.path = append(x.path, c)
		if x.guarded(func() error { s.apply(c); return nil }) {
			x.visit(s)
		}
		x.path = x.path[:len(x.path)-1]
	}
}

// settle checks that the overlay converges from s.
func (x *explorer) settle(s *scene) {
	x.result.Settled++
	x.guarded(func() error { return s.settle(x.bounds.Patience) })
}

// replay rebuilds the current state by replaying x.path from the start.
func (x *explorer) replay() *scene {
	s, err := newScene(&x.plan)
	if err != nil {
		panic("smallworld: " + err.Error()) // unreachable: the same call succeeded before
	}
	for _, c := range x.path {
		s.apply(c)
	}
	return s
}

// guarded calls do, and records an error or panic as a problem. It reports whether do succeeded.
func (x *explorer) guarded(do func() error) bool {
	why := caught(do)
	if why == nil {
		return true
	}
	x.result.Problem = &Problem{Why: why.Error(), Steps: x.describePath()}
	return false
}

// caught calls do and converts a panic to an error.
func caught(do func() error) (err error) {
	defer func() {
		if why := recover(); why != nil {
			err = fmt.Errorf("panic: %v\n%s", why, debug.Stack())
		}
	}()
	return do()
}

// describePath returns a description of each step of x.path.
func (x *explorer) describePath() (steps []string) {
	s, err := newScene(&x.plan)
	if err != nil {
		return nil
	}
	for _, c := range x.path {
		steps = append(steps, s.describe(c))
		if caught(func() error { s.apply(c); return nil }) != nil {
			break
		}
	}
	return steps
}

// choices lists what can happen next.
func (s *scene) choices() (all []choice) {
	for i, done := range s.done {
		if !done && !s.machines[s.plan.Acts[i].Who].down {
			all = append(all, choice{actNow, i})
		}
	}
	silent := true
	for i := range s.links {
		if len(s.links[i].queue) > 0 {
			silent = false
			all = append(all, choice{deliverFirst, i})
		}
	}
	if silent && s.next() != nil {
		all = append(all, choice{kind: tickOn})
	}
	return all
}

func (s *scene) apply(c choice) {
	switch c.kind {
	case actNow:
		s.act(c.arg)
	case deliverFirst:
		s.deliver(c.arg)
	case tickOn:
		s.tick()
	}
}

func (s *scene) describe(c choice) string {
	switch c.kind {
	case actNow:
		a := s.plan.Acts[c.arg]
		return fmt.Sprintf("%d %s", a.Who, a.What)
	case deliverFirst:
		from, to, what := c.arg/len(s.machines), c.arg%len(s.machines), "dial"
		if m := s.links[c.arg].queue[0]; m != nil {
			what = wire.Describe(m)
		}
		return fmt.Sprintf("%d > %d %s", from, to, what)
	}
	return fmt.Sprintf("timer %v of %d", s.next().due().key.Machine, s.next().number)
}
