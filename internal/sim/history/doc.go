// Package history checks lookup results against a model of each object, in the manner of a
// linearizability checker. A result is valid if the model could have returned it at some instant
// between the request and the response. Lookups do not change the model and events are atomic, so
// it suffices to examine each state in that interval.
//
// In the model, each server of an object is in one of four states: none, publishing, published or
// fading. The events and the two kinds of result are:
//
//	begun      none, fading → publishing    the server may be returned
//	done       publishing → published       the object must not be reported absent
//	ending     any → fading                 the server withdraws the object, leaves or has crashed
//	gone       any → none                   the server must no longer be returned
//	found      valid if the server is not in state none
//	absent     valid if no server that the requester could reach throughout is published
//
// If a result lists several servers, each is checked separately, because they come from different
// roots. The caller decides how long a server may be fading.
package history
