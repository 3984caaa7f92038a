package papers

import (
	"strings"
	"testing"

	"github.com/tapestry-dolr/tapestry/internal/sim/report"
)

// blank returns the report of a run without samples.
func blank(nodes int) report.Report {
	r := report.Report{Nodes: nodes}
	r.Lookups.StretchByDistance = make([]report.Bin, farBin+1)
	r.Locates.StretchByDistance = make([]report.Bin, farBin+1)
	r.Locates.StretchOnceByDistance = make([]report.Bin, farBin+1)
	r.Traffic.Wire = &report.Wire{}
	return r
}

// sample returns a report whose costs grow with factor.
func sample(nodes int, factor float64) report.Report {
	r := blank(nodes)
	r.Lookups.HopsMean = Digits(&r) + 0.4
	r.Lookups.CompletedRatio, r.Lookups.TrueRatio = 1, 1
	r.Lookups.LatencyMs.P50 = 100 * factor
	for i := range farBin + 1 {
		bin := report.Bin{P50: 1.9 * factor, P90: 3 * factor}
		r.Lookups.StretchByDistance[i], r.Locates.StretchByDistance[i], r.Locates.StretchOnceByDistance[i] = bin, bin, bin
	}
	r.Joins.BytesMean, r.Joins.HandshakeBytesMean = 5e4*factor, 5e5*factor
	r.Traffic.BytesPerNodeS, r.Traffic.Wire.BytesPerNodeS = 500*factor, 850*factor
	return r
}

// event returns the report of a run that recovers from a change of its size.
func event(live, joins int) report.Report {
	r := report.Report{Nodes: 830, VirtualS: 80, Joins: report.Joins{Total: joins}}
	r.Timeline = []report.Window{
		{FromS: 10, Live: 830, LookupSuccess: 0.5, LocateSuccess: 0.4},
		{FromS: 70, Live: live, LookupSuccess: 1, LocateSuccess: 1},
	}
	return r
}

// passing returns reports with which all claims of an experiment hold.
func passing(e Experiment) []report.Report {
	switch e.Name {
	case "size":
		return []report.Report{sample(100, 1), sample(1000, 1.4), sample(4000, 1.7)}
	case "failures":
		return []report.Report{event(664, 0), event(1245, 415)}
	}
	return []report.Report{sample(1000, 1), sample(1000, 2), sample(1000, 1), sample(1000, 1)}[:len(e.Variants)]
}

// defects lists changes to the passing reports. Each must fail its claim, and no other.
var defects = []struct {
	name, experiment string
	claim            int
	apply            func(r []report.Report)
}{
	{"a constant number of extra hops", "size", 0, func(r []report.Report) {
		for i := range r {
			r[i].Lookups.HopsMean += 0.2
		}
	}},
	{"extra hops in the largest overlay", "size", 0, func(r []report.Report) { r[2].Lookups.HopsMean++ }},
	{"frames that grow faster", "size", 1, func(r []report.Report) { r[2].Joins.BytesMean *= 1.1 }},
	{"handshakes that grow faster", "size", 1, func(r []report.Report) { r[1].Joins.HandshakeBytesMean *= 1.1 }},
	{"a failed join", "size", 1, func(r []report.Report) { r[1].Joins.Failed = 1 }},
	{"detours only to near nodes", "proximity", 0, func(r []report.Report) { r[0].Lookups.StretchByDistance[nearBin].P50 = 3.1 }},
	{"detours with one seed", "proximity", 0, func(r []report.Report) { r[3].Lookups.StretchByDistance[nearBin].P50 = 3.1 }},
	{"a gain of 23%", "proximity", 1, func(r []report.Report) { r[0].Lookups.LatencyMs.P50 = 154 }},
	{"only raced messages are fast", "objects", 0, func(r []report.Report) { r[0].Locates.StretchOnceByDistance[farBin].P50 = 2.1 }},
	{"only raced messages gain", "objects", 1, func(r []report.Report) { r[1].Locates.StretchOnceByDistance[nearBin].P90 = 3 }},
	{"keys do not recover", "failures", 0, func(r []report.Report) { r[0].Timeline[1].LookupSuccess = 0.98 }},
	{"no node has failed", "failures", 0, func(r []report.Report) { r[0].Timeline[1].Live = 830 }},
	{"the run ends too early", "failures", 0, func(r []report.Report) { r[0].VirtualS = 70 }},
	{"objects do not recover", "failures", 1, func(r []report.Report) { r[1].Timeline[1].LocateSuccess = 0.98 }},
	{"some nodes have not joined", "failures", 1, func(r []report.Report) { r[1].Joins.Total = 400 }},
	{"more frames", "recovery", 0, func(r []report.Report) { r[0].Traffic.BytesPerNodeS *= 3 }},
	{"more bytes with QUIC", "recovery", 0, func(r []report.Report) { r[0].Traffic.Wire.BytesPerNodeS *= 3 }},
	{"too many frames", "churn", 0, func(r []report.Report) { r[0].Traffic.BytesPerNodeS = 901 }},
	{"too many bytes with QUIC", "churn", 0, func(r []report.Report) { r[0].Traffic.Wire.BytesPerNodeS = 901 }},
	{"lost lookups", "churn", 0, func(r []report.Report) { r[0].Lookups.CompletedRatio = 0.98 }},
	{"wrong roots", "churn", 0, func(r []report.Report) { r[0].Lookups.TrueRatio = 0.98 }},
}

func TestEachCriterionCanFail(t *testing.T) {
	for _, e := range Experiments() {
		failed := map[int]bool{}
		for _, d := range defects {
			if d.experiment != e.Name {
				continue
			}
			runs := passing(e)
			d.apply(runs)
			e.Judge(runs)
			for i, c := range e.Claims {
				if c.Holds == (i == d.claim) {
					t.Errorf("%s: %s %s: holds is %v", d.name, c.Text, c.Result, c.Holds)
				}
			}
			failed[d.claim] = true
		}
		for i, c := range e.Claims {
			if !failed[i] {
				t.Errorf("no defect fails this claim: %s", c.Text)
			}
		}
	}
}

func TestEachCriterionCanHold(t *testing.T) {
	for _, e := range Experiments() {
		e.Judge(passing(e))
		for _, c := range e.Claims {
			if !c.Holds || strings.Contains(c.Result, "%!") {
				t.Errorf("%s %s: holds is %v", c.Text, c.Result, c.Holds)
			}
			if c.Source == "" || c.Criterion == "" || len(c.Commands) == 0 {
				t.Errorf("%s: source %q, criterion %q, commands %q", c.Text, c.Source, c.Criterion, c.Commands)
			}
		}
	}
}

func TestClaimsDoNotHoldWithoutSamples(t *testing.T) {
	for _, e := range Experiments() {
		e.Judge([]report.Report{blank(100), blank(1000), blank(4000), blank(4000)}[:len(e.Variants)])
		for _, c := range e.Claims {
			if c.Holds {
				t.Errorf("%s %s: holds", c.Text, c.Result)
			}
		}
	}
}
