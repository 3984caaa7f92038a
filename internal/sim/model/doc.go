// Package model defines the interface of the protocol models with which the simulator compares this
// overlay. A model follows the papers cited in its package, has realistic message sizes, and uses
// only the knowledge of a real node. It has no codec and no cryptography.
//
// Like a real node, a model node is a state machine: it is called with a message, a timer or a
// request, and acts through World. A node is identified by its Addr, a number that stands for its
// network address.
//
// All models share two mechanisms. World delays a message until a connection to its destination is
// open. Courier sends a payload directly from the requester to the server that the protocol has
// found.
package model
