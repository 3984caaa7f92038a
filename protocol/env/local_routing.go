package env

// The local messages that only package routing receives.

// Witnessed is sent by holecheck to routing when a hole check (a query to "witness" nodes whether a
// slot is really empty) has made progress. Routing then retries the requests that were waiting for
// the check.
type Witnessed struct{}

func (*Witnessed) local() {}
