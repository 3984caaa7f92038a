package sim

import (
	"fmt"
	"strconv"
	"time"
)

// Surge multiplies the rate of lookups by Factor for some time.
type Surge struct {
	Factor   float64
	From, To time.Duration
}

func (s Surge) start() time.Duration { return s.From }
func (s Surge) text() string         { return fmt.Sprintf("%v@%v-%v", s.Factor, s.From, s.To) }

// Surges is a flag that can be given several times.
type Surges []Surge

// Set reads FACTOR@T1-T2.
func (s *Surges) Set(text string) error {
	factor, from, to, ok := parseRange(text, "@")
	x, err := strconv.ParseFloat(factor, 64)
	if !ok || err != nil || !(x > 0 && x <= 1e6) || from < 0 || to <= from {
		return fmt.Errorf("%q: want FACTOR@T1-T2, such as 10@20s-5m20s", text)
	}
	*s = append(*s, Surge{x, from, to})
	return nil
}

// String returns the text that Set reads.
func (s *Surges) String() string { return joinEvents(*s) }

// Type names the flag's argument.
func (*Surges) Type() string { return "FACTOR@T1-T2" }

// lookupEvery returns the current interval between lookups, taking surges into account.
func (r *run) lookupEvery() time.Duration {
	every := float64(r.cfg.LookupEvery)
	for _, s := range r.cfg.Surge {
		if at := r.world.Now().Sub(r.began); s.From <= at && at < s.To {
			every /= s.Factor
		}
	}
	return max(time.Duration(every), time.Microsecond)
}
