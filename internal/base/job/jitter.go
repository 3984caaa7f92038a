package job

import (
	"math/rand/v2"
	"time"
)

// Jitter returns a random duration between 0.5 and 1.5 times mean. It keeps nodes that fail
// together from retrying together.
func Jitter(mean time.Duration) time.Duration { return mean/2 + rand.N(mean+1) }
