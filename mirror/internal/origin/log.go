package origin

import (
	"time"

	"golang.org/x/time/rate"
)

// A LimitedLog logs a warning that each request of a client can cause.
type LimitedLog struct{ limit *rate.Limiter }

// NewLimitedLog returns a log that allows a burst of warnings, and then a few per minute.
func NewLimitedLog() LimitedLog { return LimitedLog{rate.NewLimiter(rate.Every(10*time.Second), 20)} }

// Warnw logs a warning, or beyond the rate limit, a message of level Info.
func (l LimitedLog) Warnw(message string, keysAndValues ...any) {
	allowed := l.limit.Allow()
	if allowed {
		logger.Warnw(message, keysAndValues...)
	} else {
		logger.Infow(message, keysAndValues...)
	}
}
