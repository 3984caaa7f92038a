package papers

import (
	"math"
	"slices"

	"github.com/tapestry-dolr/tapestry/internal/sim/report"
)

// The stretch bins of a report that count as near (an RTT of 5 to 20 ms) and as far (from 60 ms).
const nearBin, farBin = 1, 3

// The papers' bounds.
const (
	NodeStretch   = 3   // JSAC's median for near nodes, which falls to 1 as the distance grows
	ObjectStretch = 2   // JSAC's median in the wide area
	ChurnBytes    = 900 // Bamboo's maintenance traffic per node and second
)

// minSuccess is the share of lookups that must succeed in an overlay that works.
const minSuccess = 0.99

// Digits returns the logarithm to base 16 of the number of nodes.
func Digits(r *report.Report) float64 { return math.Log2(float64(r.Nodes)) / 4 }

// logarithmic returns a figure of each run, and whether it grows from the first run more slowly
// than log N does.
func logarithmic(runs []report.Report, of func(report.Report) float64) (figures []float64, holds bool) {
	figures, holds = []float64{of(runs[0])}, true
	for _, r := range runs[1:] {
		figures = append(figures, of(r))
		holds = holds && below(of(r)/figures[0], Digits(&r)/Digits(&runs[0]))
	}
	return figures, holds
}

// below reports whether x has been measured and is less than limit. A figure without samples is 0.
func below(x, limit float64) bool { return x > 0 && x < limit }

// percent rounds down to one decimal, so that only a ratio of 1 gives 100.
func percent(ratio float64) float64 { return math.Floor(1000*ratio) / 10 }

// hopsAreNearLogN allows half a hop more than log₁₆ N, because some nodes share more digits than
// that with another. It returns the mean hops of all runs, and then their logarithms.
func hopsAreNearLogN(runs []report.Report) ([]float64, bool) {
	var hops, digits []float64
	holds := true
	for _, r := range runs {
		hops = append(hops, r.Lookups.HopsMean)
		digits = append(digits, Digits(&r))
		holds = holds && below(r.Lookups.HopsMean, Digits(&r)+0.5)
	}
	return append(hops, digits...), holds
}

// joinsAreLogarithmic returns the kB of all runs without handshakes, and then with them.
func joinsAreLogarithmic(runs []report.Report) ([]float64, bool) {
	frames, framesHold := logarithmic(runs, func(r report.Report) float64 { return r.Joins.BytesMean / 1e3 })
	totals, totalsHold := logarithmic(runs, func(r report.Report) float64 { return (r.Joins.BytesMean + r.Joins.HandshakeBytesMean) / 1e3 })
	hasFailed := slices.ContainsFunc(runs, func(r report.Report) bool { return r.Joins.Failed > 0 })
	return append(frames, totals...), framesHold && totalsHold && !hasFailed
}

// nearNodeStretchIsLow judges only near pairs. Most pairs are far, and have a low stretch even
// with random neighbors. The second run has those, and the others differ in their seeds.
func nearNodeStretchIsLow(runs []report.Report) ([]float64, bool) {
	var medians []float64
	samples := 0
	for _, r := range slices.Concat(runs[:1], runs[2:]) {
		medians = append(medians, r.Lookups.StretchByDistance[nearBin].P50)
		samples += r.Lookups.StretchByDistance[nearBin].Count
	}
	low, high := slices.Min(medians), slices.Max(medians)
	return []float64{low, high, float64(samples), runs[1].Lookups.StretchByDistance[nearBin].P50}, low > 0 && high < NodeStretch
}

// proximityCutsLatency compares with the 24% that Bamboo gains by global sampling alone.
func proximityCutsLatency(runs []report.Report) ([]float64, bool) {
	with, without := runs[0].Lookups.LatencyMs.P50, runs[1].Lookups.LatencyMs.P50
	return []float64{with, without}, below(with, (1-0.24)*without)
}

// farObjectStretchIsLow does not judge raced messages, because those of JSAC take a single path.
func farObjectStretchIsLow(runs []report.Report) ([]float64, bool) {
	once, raced := runs[0].Locates.StretchOnceByDistance[farBin].P50, runs[0].Locates.StretchByDistance[farBin].P50
	return []float64{once, raced}, below(once, ObjectStretch)
}

// pointersHelpNearObjects does not judge raced messages either.
func pointersHelpNearObjects(runs []report.Report) ([]float64, bool) {
	with, without := runs[0].Locates, runs[1].Locates
	once := []float64{with.StretchOnceByDistance[nearBin].P90, without.StretchOnceByDistance[nearBin].P90}
	return append(once, with.StretchByDistance[nearBin].P90, without.StretchByDistance[nearBin].P90), below(once[0], once[1]*10/16)
}

// recoverAtSize is like lookupsRecover, but also requires that the event has taken place: it must
// have multiplied the members by factor.
func recoverAtSize(factor float64) func([]report.Report) ([]float64, bool) {
	return func(runs []report.Report) ([]float64, bool) {
		figures, holds := lookupsRecover(runs)
		if !holds || len(runs[0].Timeline) == 0 {
			return figures, false
		}
		r := runs[0]
		before, after := float64(r.Timeline[0].Live), float64(r.Timeline[len(r.Timeline)-1].Live)
		hasJoined := float64(r.Joins.Total) >= after-before
		return figures, hasJoined && math.Abs(after-factor*before) <= 1
	}
}

// lookupsRecover returns the success rates of the worst windows: from a minute after the event,
// and over the whole run for keys and for objects. Only the first is judged.
func lookupsRecover(runs []report.Report) ([]float64, bool) {
	const deadlineS = 10 + 60 // the event is at 10 s
	keys, objects, late := 1.0, 1.0, 1.0
	for _, w := range runs[0].Timeline {
		keys, objects = min(keys, w.LookupSuccess), min(objects, w.LocateSuccess)
		if w.FromS >= deadlineS {
			late = min(late, w.LookupSuccess, w.LocateSuccess)
		}
	}
	return []float64{percent(late), percent(keys), percent(objects)}, runs[0].VirtualS > deadlineS && late >= minSuccess
}

// kBPerS returns what a node sends, in frames and with QUIC.
func kBPerS(r report.Report) (frames, wire float64) {
	return r.Traffic.BytesPerNodeS / 1e3, r.Traffic.Wire.BytesPerNodeS / 1e3
}

// periodicSendsLess does not judge the lookups, because only frames occupy a simulated uplink. A
// real one would also have to carry QUIC's costs, which the figures include.
func periodicSendsLess(runs []report.Report) ([]float64, bool) {
	frames, wire := kBPerS(runs[0])
	reactiveFrames, reactiveWire := kBPerS(runs[1])
	return []float64{frames, reactiveFrames, wire, reactiveWire}, below(frames, reactiveFrames) && below(wire, reactiveWire)
}

func churnIsCheap(runs []report.Report) ([]float64, bool) {
	success := runs[0].Lookups.CompletedRatio * runs[0].Lookups.TrueRatio
	frames, wire := kBPerS(runs[0])
	return []float64{percent(success), frames, wire}, success >= minSuccess && below(max(frames, wire), ChurnBytes/1e3)
}
