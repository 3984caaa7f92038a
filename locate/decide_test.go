package locate

import (
	"iter"
	"strings"
	"testing"

	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/surrogate/absence"
)

const testTries = 3

// rootStates has a letter for each state of a root. A capital means that it has been given up on.
var rootStates = map[rune]rootState{
	's': {rootQuery: rootQuery{tries: testTries - 1}},
	'S': {rootQuery: rootQuery{tries: testTries}},
	'u': {rootQuery: rootQuery{tries: 1}, unsure: true},
	'U': {rootQuery: rootQuery{tries: testTries}, unsure: true},
	'e': {reply: noPointer},
	'r': {reply: noPointer, unresponsive: env.Silent{Server: idspace.ID{1}}},
	'i': {reply: somePointer}, // only invalid pointers
	'p': {reply: somePointer},
}

// A ballot has one letter of rootStates per root.
type ballot string

func (b ballot) count(letters string) (n int) {
	for _, letter := range letters {
		n += strings.Count(string(b), string(letter))
	}
	return n
}

// allSituations yields every combination of up to four root states, with every write quorum.
func allSituations() iter.Seq2[ballot, situation] {
	return func(yield func(ballot, situation) bool) {
		for queue := []ballot{""}; len(queue) > 0; queue = queue[1:] {
			b := queue[0]
			for _, letter := range "sSuUerip" {
				if len(b) < 4 {
					queue = append(queue, b+ballot(letter))
				}
			}
			for acks := 1; acks <= len(b); acks++ {
				if !yield(b, situationOf(b, acks)) {
					return
				}
			}
		}
	}
}

func situationOf(b ballot, acks int) situation {
	s := situation{cfg: &Config{Roots: len(b), Acks: acks, Tries: testTries}, request: new(env.LocateRequest), evidence: new(evidence)}
	for _, letter := range b {
		s.roots = append(s.roots, rootStates[letter])
	}
	if b.count("p") > 0 {
		s.found = []*replica{{}}
	}
	return s
}

// isQuorum is the rule of docs/protocol/objects.md §7.3: the votes are a majority, and too few
// other roots remain to have acknowledged a publish.
func isQuorum(votes int, c *Config) bool { return 2*votes > c.Roots && c.Roots-votes < c.Acks }

func TestAnswerFollowsTheSpecification(t *testing.T) {
	for b, s := range allSituations() {
		for _, doubt := range []string{"", "merge", "unconfirmed server", "dead server"} {
			s.expired, s.doubt = true, absence.None
			if doubt == "merge" {
				s.doubt = absence.Merging
			}
			if doubt == "dead server" {
				s.dead = []idspace.ID{{1}}
			}
			for direct := -1; direct <= len(b); direct++ { // -1: the closest nodes were not asked
				s.fallback = fallbackResult{reliable: direct >= 0, votes: direct}
				want := answerUnknown
				switch {
				case b.count("p") > 0:
					want = answerFound
				case doubt != "":
				case isQuorum(direct, s.cfg), direct < 0 && isQuorum(b.count("er"), s.cfg):
					want = answerAbsent
				}
				if got := s.conclusion(doubt == "unconfirmed server"); got != want {
					t.Fatalf("%s, W=%d, %d direct votes, doubt %q: step %d, want %d", b, s.cfg.Acks, direct, doubt, got, want)
				}
			}
		}
	}
}

func TestWaitingFollowsTheSpecification(t *testing.T) {
	for b, s := range allSituations() {
		overlaps := func(roots int) bool { return roots+s.cfg.Acks > len(b) }
		for _, request := range []env.LocateRequest{{}, {Goal: env.GoalFirst}, {Goal: env.GoalList}, {Fresh: true}} {
			s.request = &request
			hasServer, settled := b.count("p") > 0, b.count("su") == 0
			want := wait
			switch {
			case hasServer && settled && request.Goal != env.GoalMeasured:
				want = conclude
			case hasServer && (settled || (request.Fresh && overlaps(b.count("erip")))):
				want = measure
			case hasServer:
			case isQuorum(b.count("er"), s.cfg) && b.count("isS") == 0:
				want = conclude
			case b.count("eri") == len(b), settled && isQuorum(b.count("er"), s.cfg), b.count("sS") == 0 && overlaps(b.count("r")):
				want = conclude
			}
			if got := s.afterReply(); got != want {
				t.Fatalf("%s, W=%d, %+v: step %d, want %d", b, s.cfg.Acks, request, got, want)
			}
		}
	}
}

// Only trusted roots can outvote a silent one, and only after it has had its time.
func TestQuorumOutwaitsSilentRoot(t *testing.T) {
	for b, s := range allSituations() {
		s.cfg.Trusting, s.overdue = true, true
		miss := isQuorum(b.count("er"), s.cfg) && b.count("ip") == 0
		first := s.afterReply()
		if want := miss && b.count("su") > 0 && b.count("sS") > 0 && !s.retryIsUseless(); (first == waitBriefly) != want {
			t.Fatalf("%s, W=%d: step %d", b, s.cfg.Acks, first)
		}
		s.lastRoots = waitedForLast
		if got := s.afterReply(); (miss && got != conclude) || (!miss && got != first) {
			t.Fatalf("%s, W=%d: step %d after the wait, and %d before", b, s.cfg.Acks, got, first)
		}
	}
}

func TestOthersAreAskedBeforeANegativeAnswer(t *testing.T) {
	for b, s := range allSituations() {
		for deferring, want := range map[bool]step{true: askOtherRoots, false: askClosestNodes} {
			s.deferring = deferring
			if got := s.conclusion(false); b.count("p") == 0 && got != want {
				t.Fatalf("%s, deferring %v: step %d, want %d", b, deferring, got, want)
			}
		}
	}
}
