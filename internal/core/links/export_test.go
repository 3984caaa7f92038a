package links

// Pulled is exported for the comparison with serf/coordinate.
var Pulled = pulled
