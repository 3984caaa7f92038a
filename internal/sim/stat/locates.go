package stat

import (
	"time"

	"github.com/tapestry-dolr/tapestry/internal/sim/report"
)

// Locates holds the results of searches for objects.
type Locates struct {
	Searched, Found, WrongAbsent, Unknown int
	Asks, Living                          int // searches without a message, and those that found a living server

	// Answers counts the results, and Nearest those that list the nearest server first. Index 0 is for
	// searches that end with the first response, and 1 for those that compare all servers.
	Answers, Nearest [2]int

	FirstAnswer Samples
	Once        Binned // one-way stretch of at-most-once messages

	roundtrip, tripMs Samples
}

// Replied records the reply to an at-most-once message. rtt is that to the nearest server.
func (l *Locates) Replied(took, rtt time.Duration) {
	l.tripMs.AddMs(took)
	if rtt > 0 {
		l.roundtrip.Add(float64(took) / float64(rtt))
	}
}

// Report summarizes the searches. raced is the one-way stretch of raced messages.
func (l *Locates) Report(raced *Binned) report.Locates {
	return report.Locates{
		Total: l.Searched, FoundRatio: Ratio(l.Found, l.Searched), WrongAbsent: l.WrongAbsent, Unknown: l.Unknown,
		LivingRatio:  Ratio(l.Living, l.Asks),
		NearestRatio: Ratio(l.Nearest[0], l.Answers[0]), NearestMeasuredRatio: Ratio(l.Nearest[1], l.Answers[1]),
		FirstAnswerMs: l.FirstAnswer.Quantiles(), FirstAnswerQuantilesMs: l.FirstAnswer.Percents(),
		DeliveryStretch: raced.All().Quantiles(), StretchByDistance: raced.Report(),
		DeliveryStretchOnce: l.Once.All().Quantiles(), StretchOnceByDistance: l.Once.Report(),
		RoundtripOverRTT: l.roundtrip.Quantiles(), RoundtripMs: l.tripMs.Quantiles(),
	}
}
