package links

// Pulled exposes pulled to the test that compares it with serf/coordinate.
var Pulled = pulled
