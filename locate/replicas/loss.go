package replicas

import "time"

// A lossRate estimates the probability that a replica fails the next call. It is a hidden Markov
// model: the true rate is one of lossLevels, and may jump to another before any call. So a few
// failures in a row outweigh a long record of successes, and one success ends an outage, but not
// the record of a replica that fails now and then.
type lossRate struct {
	belief    [len(lossLevels)]float32 // the probability of each level; all 0 before the first result
	mean      float64
	hasFailed bool
}

// lossLevels lists the possible rates, and the share of replicas that are assumed to have each.
var lossLevels = [...]struct{ rate, prior float32 }{
	{0.002, 0.80}, {0.01, 0.09}, {0.03, 0.05}, {0.06, 0.024}, {0.12, 0.012},
	{0.22, 0.006}, {0.35, 0.004}, {0.55, 0.003}, {0.85, 0.002}, {0.9999, 0.009},
}

// A hazard is the probability that the rate has jumped since the previous result.
type hazard float32

// highHazard applies when a change is suspected.
const highHazard hazard = 0.05

// hazardOf returns the usual hazard for the time between two results. The more calls there are, the
// more of them the estimate rests on.
func hazardOf(elapsed time.Duration) hazard {
	return hazard(min(max(elapsed.Seconds()/100, 1e-4), 0.001))
}

// value returns the estimate. It is optimistic until the first failure, so that a new replica gets
// the calls to prove itself.
func (l *lossRate) value() float64 {
	if !l.hasFailed {
		return float64(lossLevels[0].rate)
	}
	return l.mean
}

func (l *lossRate) addSuccess(h hazard) { l.add(h, 1, -1) }

func (l *lossRate) addFailure(h hazard) {
	l.hasFailed = true
	l.add(h, 0, 1)
}

// add applies Bayes' rule to a result that has the probability offset + slope*rate.
func (l *lossRate) add(h hazard, offset, slope float32) {
	if l.mean == 0 {
		h = 1
	}
	var sum, mean float32
	for i, level := range &lossLevels {
		before := l.belief[i] + float32(h)*(level.prior-l.belief[i])
		l.belief[i] = before * (offset + slope*level.rate)
		sum += l.belief[i]
	}
	scale := 1 / sum
	for i, level := range &lossLevels {
		l.belief[i] *= scale
		mean += l.belief[i] * level.rate
	}
	l.mean = float64(mean)
}
