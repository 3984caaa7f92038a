package health

import "sync/atomic"

var omitGoAdvice atomic.Bool

// OmitGoAdvice makes GoAdvice return "" in this process. The tapestry command calls it, because
// its users have only flags and settings.
func OmitGoAdvice() { omitGoAdvice.Store(true) }

// GoAdvice returns a part of a message that refers to the Go API, or "" after OmitGoAdvice.
func GoAdvice(text string) string {
	if omitGoAdvice.Load() {
		return ""
	}
	return text
}
