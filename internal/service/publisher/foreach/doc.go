// Package foreach applies an operation, such as publishing, to many objects, with batching, pacing
// and retries. It serves the bulk calls of the API, background providing and the journal replay.
//
// Objects of one application are grouped into batches of up to BatchSize, two of which run
// concurrently. Groups smaller than MinBatch are processed individually, limited by a [Pace]. What
// happens to an object that a batch leaves unfinished depends on its error:
//
//   - Timeout: the object is retried in another batch with a longer timeout.
//   - No error: the cause is unknown, so the object is retried individually to find it. If there
//     are many such objects, a few serve as probes and the rest go into another batch, unless the
//     probes abort the run.
//   - Any other error is the object's result.
//
// [Run] makes one such pass. [RunUntilDone] repeats passes, with backoff and smaller batches, until
// every object has succeeded.
package foreach
