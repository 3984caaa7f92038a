// Package foreach applies an operation, such as publishing, to many objects, with batching, pacing
// and retries. It serves the bulk calls of the API and the publisher's queue.
//
// [Run] makes one pass over the objects. It groups those of one application by [Digit] into batches
// of up to BatchSize, several of which are in flight at a time. Groups smaller than MinBatch are
// processed individually, limited by a [Pace]. What happens to an object that a batch leaves
// unfinished depends on its error:
//
//   - Timeout: the object is retried in another batch with a longer timeout.
//   - No error: the object was refused, and is retried in a smaller batch. A few objects are tried
//     individually, which reveals the cause and may abort the pass.
//   - Any other error is the object's result.
package foreach
