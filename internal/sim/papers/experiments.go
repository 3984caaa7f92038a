package papers

// Experiments returns all experiments, not yet judged.
func Experiments() []Experiment {
	return append(tapestryExperiments(), bambooExperiments()...)
}

func tapestryExperiments() []Experiment {
	return []Experiment{{
		Name:     "size",
		Flags:    "--warm --fast --objects=0 --join-every=1s --duration=20s",
		Variants: []string{"--nodes=100", "--nodes=1000", "--nodes=4000"},
		Claims: []Claim{{
			Text: "A route takes about log₁₆ N hops.", Source: "Tapestry, second-hand",
			Criterion: "a mean of at most half a hop more, with 100, 1,000 and 4,000 nodes",
			format:    "%.2f, %.2f and %.2f hops; log₁₆ N is %.2f, %.2f and %.2f",
			Plot:      PlotHops, test: hopsAreNearLogN,
		}, {
			Text: "A join's traffic grows like log N.", Source: "Tapestry fig. 17",
			Criterion: "no faster growth at these sizes; the paper's amount, about 50 kB, is not judged",
			format:    "%.0f, %.0f and %.0f kB of frames, but %.0f, %.0f and %.0f kB with handshakes",
			Plot:      PlotJoins, test: joinsAreLogarithmic,
		}},
	}, {
		Name:     "proximity",
		Flags:    "--fast --nodes=400 --objects=0 --lookup-every=20ms --warmup=2m",
		Variants: []string{"", "--without=proximity", "--seed=2", "--seed=3"},
		Claims: []Claim{{
			Text: "The median stretch to a near node is about 3.", Source: "Tapestry §V",
			Criterion: "below 3, for round trips with each of three seeds; simulated hops take no CPU time",
			format:    "%.2f to %.2f in %.0f samples, and %.1f without proximity",
			Plot:      PlotNodeStretch, test: nearNodeStretchIsLow,
		}, {
			Text: "Choosing near neighbors cuts latency by 24%, or by 42% for more traffic.", Source: "Bamboo, second-hand",
			Criterion: "at least 24%, without churn",
			format:    "median %.0f ms instead of %.0f",
			Plot:      PlotLatency, runs: []int{0, 1}, test: proximityCutsLatency,
		}},
	}, {
		Name:     "objects",
		Flags:    "--warm --fast --nodes=1000 --objects=400 --replicas=1 --locate-every=5ms --warmup=20s",
		Variants: []string{"", "--without=near,copies"},
		Claims: []Claim{{
			Text: "The median stretch to a far object is below 2.", Source: "Tapestry, conclusion",
			Criterion: "for at-most-once messages",
			format:    "%.2f, because they wait for a lookup; raced ones have %.2f",
			Plot:      PlotObjectStretch, runs: []int{0}, test: farObjectStretchIsLow,
		}, {
			Text: "Additional pointers lower the p90 stretch to a near object, from about 16 to 10 or less.", Source: "Tapestry fig. 15",
			Criterion: "at least 37.5% lower, for at-most-once messages",
			format:    "%.1f instead of %.1f; raced ones have %.1f instead of %.1f",
			Plot:      PlotPointers, test: pointersHelpNearObjects,
		}},
	}, {
		Name:     "failures",
		Flags:    "--warm --fast --nodes=830 --replicas=1 --locate-every=20ms --duration=80s",
		Variants: []string{"--kill=0.2@10s", "--join=0.5@10s"},
		Claims: []Claim{{
			Text: "Lookups recover within a minute after 20% of 830 nodes fail.", Source: "Tapestry figs. 19, 20",
			Criterion: successCriterion, format: successFormat,
			Plot: PlotSuccess, runs: []int{0}, test: recoverAtSize(0.8),
		}, {
			Text: "Lookups recover within a minute after 50% more nodes join.", Source: "Tapestry figs. 19, 20",
			Criterion: successCriterion, format: successFormat,
			Plot: PlotSuccess, runs: []int{1}, test: recoverAtSize(1.5),
		}},
	}}
}

const (
	successCriterion = "99% succeed after it, with 10 s for retries"
	successFormat    = "%.1f%%; in the worst 5 s, %.1f%% for keys and %.1f%% for objects"
)

func bambooExperiments() []Experiment {
	return []Experiment{{
		Name:     "recovery",
		Flags:    "--warm --fast --nodes=1000 --objects=0 --transport=datagram --bandwidth=30e3 --session-median=10m --warmup=30s --duration=40s",
		Variants: []string{"--recovery=periodic", "--recovery=reactive"},
		Claims: []Claim{{
			Text: "Under heavy churn, periodic recovery sends less than reactive recovery.", Source: "Bamboo, second-hand",
			Criterion: "less traffic, with sessions of 10 minutes and 30 kbit/s for frames",
			format:    "%.1f against %.1f kB/s of frames, and %.1f against %.1f with QUIC",
			Plot:      PlotRecovery, test: periodicSendsLess,
		}},
	}, {
		Name:     "churn",
		Flags:    "--warm --fast --nodes=1000 --objects=0 --transport=datagram --session-median=84s --warmup=2m --duration=1m",
		Variants: []string{""},
		Claims: []Claim{{
			Text: "1,000 nodes work with median sessions of 1.4 minutes, for under 900 B/s of maintenance each.", Source: "Bamboo's report, abstract",
			Criterion: "99% of the lookups succeed, within that traffic",
			format:    "%.1f%% succeed, for %.1f kB/s of frames and %.1f with QUIC",
			Plot:      PlotWire, test: churnIsCheap,
		}},
	}}
}
