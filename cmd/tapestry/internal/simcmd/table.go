package simcmd

import (
	"fmt"
	"io"
	"maps"
	"slices"

	"github.com/tapestry-dolr/tapestry/cmd/tapestry/internal/termui"
	"github.com/tapestry-dolr/tapestry/internal/sim/report"
)

// simTable writes the key results of a report.
func simTable(w io.Writer, r report.Report) {
	if r.Protocol != tapestryProtocol {
		termui.Row(w, "protocol", protocolName(r.Protocol))
	}
	termui.Rowf(w, "nodes", "%d, seed %d", r.Nodes, r.Seed)
	termui.Rowf(w, "time", "%.0f s in %.1f s, after %.1f s to settle", r.VirtualS, r.WallS, r.SettleWallS)
	termui.Rowf(w, "events", "%d, %.0f per second", r.Events, float64(r.Events)/max(r.WallS, 1e-9))
	termui.Row(w, "trace", r.TraceHash)
	if r.Lookups.Total > 0 {
		lookupRows(w, r.Lookups)
	}
	if r.Locates.Total > 0 {
		locateRows(w, r.Locates)
	}
	if g := r.Gone; g.Answers > 0 {
		termui.Rowf(w, "gone", "%d results list a former server: first for up to %.1f s (%d later than 15 s), anywhere for up to %.1f s", g.Answers, g.FirstMaxS, g.FirstLate, g.NamedMaxS)
	}
	if l := r.Litter; l.Stale+l.Stray > 0 {
		termui.Rowf(w, "stale", "%d pointers, %d of them to former servers and %d off the current paths", l.Pointers, l.Stale, l.Stray)
	}
	if p := r.Publish; p.MessagesPerObject > 0 {
		termui.Rowf(w, "publish", "%s placed; %.1f messages, %.0f bytes and %.1f pointers per replica; visible after %.0f ms, withdrawn after %.0f ms",
			placed(p), p.MessagesPerObject, p.BytesPerObject, p.PointersPerObject, p.VisibleMs.P50, p.GoneMs.P50)
	}
	if b := r.Publish.Batches; b != nil {
		termui.Rowf(w, "batches", "%.2f%% placed after %.0f ms (p99 %.0f); per object and root %.0f bytes and %.3f messages on paths, %.0f and %.3f for copies, %.0f and %.3f for acknowledgements",
			100*b.PlacedRatio, b.Ms.P50, b.Ms.P99, b.PathBytes, b.PathMessages, b.CopyBytes, b.CopyMessages, b.ConfirmBytes, b.ConfirmMessages)
	}
	if c := r.Reconciliation; c != nil {
		termui.Rowf(w, "pointers", "%d, misplaced %d times (%d never repaired): tables converged after %.1f s (p99 %.1f), paths %.1f s later (p99 %.1f), successors after %.1f s (p99 %.1f)",
			c.Followed, c.Broken, c.Unmended, c.TablesS.P50, c.TablesS.P99, c.WholeS.P50, c.WholeS.P99, c.HeirsS.P50, c.HeirsS.P99)
		termui.Rowf(w, "moved", "%d pointers, %d to nodes that had none of the object; %.2f times their bytes were sent", c.Moved, c.Fresh, c.BytesRatio)
	}
	if j := r.Joins; j.Total+j.Failed > 0 {
		termui.Rowf(w, "joins", "%d, %d failed, %.2f s (p90 %.2f, p99 %.2f), %.0f bytes each",
			j.Total, j.Failed, j.Ms.P50/1000, j.Ms.P90/1000, j.Ms.P99/1000, j.BytesMean)
		if j.Watched > 0 {
			termui.Rowf(w, "", "%s of %d honest nodes are in the real overlay 30 s later", percent(j.RealRatio), j.Watched)
		}
	}
	termui.Rowf(w, "traffic", "%.0f bytes and %.1f messages per node and second", r.Traffic.BytesPerNodeS, r.Traffic.MessagesPerNodeS)
	if x := r.Traffic.Wire; x != nil {
		termui.Rowf(w, "wire", "%.0f bytes per node and second with QUIC: data %.0f, handshakes %.0f, failed dials %.0f, acks %.0f, retransmissions %.0f, keep-alives %.0f",
			x.BytesPerNodeS, x.Data, x.Handshakes, x.FailedDials, x.Acks, x.Retransmissions, x.KeepAlives)
	}
	if d := r.Detector; d.Deaths+d.FalseDeaths+d.WellDeaths+d.FalseSuspicions > 0 {
		termui.Rowf(w, "deaths", "%d, detected after %.1f s (p99 %.1f s); %d false, %d of nodes that do not stall; %d false suspicions, %s",
			d.Deaths, d.DetectionS.P50, d.DetectionS.P99, d.FalseDeaths, d.WellDeaths, d.FalseSuspicions, termui.Count(d.Flaps, "flap"))
	}
	termui.Rowf(w, "state", "%.0f links (p99 %.0f, max %d), %.0f neighbor map entries, %.0f bytes of heap per node",
		r.State.LinksMean, r.State.LinksP99, r.State.LinksMax, r.State.MapEntriesMean, r.State.HeapBytesPerNode)
	for _, name := range slices.Sorted(maps.Keys(r.Oracles)) {
		termui.Row(w, "oracle "+name, termui.Count(r.Oracles[name], "violation"))
	}
}

// placed formats the percentage of successful publishes, which models do not measure.
func placed(p report.Publish) string { return ifAny(p.Total, "%.2f %%", inPercent(p.PlacedRatio, 2)) }

func lookupRows(w io.Writer, l report.Lookups) {
	termui.Rowf(w, "lookups", "%d, %s completed, %s true, %s consistent", l.Total,
		percent(l.CompletedRatio), percent(l.TrueRatio), percent(l.ConsistentRatio))
	termui.Rowf(w, "", "%.2f hops (p99 %.0f), %s, stretch %.2f (p90 %.2f)",
		l.HopsMean, l.HopsP99, latencies(l.LatencyMs), l.Stretch.P50, l.Stretch.P90)
	if x := l.DeliveryStretch; x.P50 > 0 { // models do not measure this
		termui.Rowf(w, "", "one-way stretch %.2f (p90 %.2f)", x.P50, x.P90)
	}
}

func locateRows(w io.Writer, l report.Locates) {
	termui.Rowf(w, "locates", "%d, %s found, %d wrongly absent, %d unknown, %.1f messages each",
		l.Total, percent(l.FoundRatio), l.WrongAbsent, l.Unknown, l.MessagesMean)
	if l.DeliveredRatio > 0 {
		termui.Rowf(w, "", "%s of lookups and %s of deliveries succeeded", percent(l.LocatedRatio), percent(l.DeliveredRatio))
	}
	if l.LivingFirstRatio > 0 { // models do not measure this
		termui.Rowf(w, "", "%s return a live server (%s with measured RTTs), %s return it first",
			percent(l.LivingRatio), percent(l.LivingMeasuredRatio), percent(l.LivingFirstRatio))
	}
	termui.Rowf(w, "", "nearest server first in %s (%s with measured RTTs); first response %s",
		percent(l.NearestRatio), percent(l.NearestMeasuredRatio), latencies(l.FirstAnswerMs))
	if l.FirstMeasuredMs.P50 > 0 { // models do not measure servers
		termui.Rowf(w, "", "the first server is %.1f ms farther than the nearest on average (%.1f ms with measured RTTs)", l.AddedMs, l.AddedMeasuredMs)
		termui.Row(w, "", "first measured server "+latencies(l.FirstMeasuredMs))
	}
	termui.Rowf(w, "", "one-way stretch: raced %.2f (p90 %.2f), at most once %.2f (p90 %.2f)",
		l.DeliveryStretch.P50, l.DeliveryStretch.P90, l.DeliveryStretchOnce.P50, l.DeliveryStretchOnce.P90)
}

func percent(share float64) string { return fmt.Sprintf("%.2f %%", inPercent(share, 2)) }

func latencies(q report.Quantiles) string {
	return fmt.Sprintf("%.0f ms (p90 %.0f, p99 %.0f)", q.P50, q.P90, q.P99)
}
