// Package foreach does one thing for each of many objects, such as publishing them, and repeats
// what fails. It is used for calls about many objects, for publishing again after a restart, and
// for what is provided in the background.
//
// Objects of one application go in batches of up to BatchSize, two at a time. If an object is left
// by its batch, the reason decides:
//
//   - It was late: it goes in another batch, with more time.
//   - The reason is not known: it goes by itself, which tells. If many are left so, the first few
//     go by themselves, and the others in another batch. Perhaps the first few show that the others
//     are not worth a try.
//   - Anything else is the result.
//
// Fewer than 32 objects go one by one. A Pace bounds how many do at once.
//
// Run tries everything once in this sense. RunUntilDone repeats what has failed, after pauses and
// in smaller batches, until nothing is left.
//
// It is in layer 7: the root package and internal/services import it.
package foreach
