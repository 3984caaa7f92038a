// Package content serves files by the hash of their bytes over the overlay, and fetches them from
// the nearest server. The daemon and the demo use it. It is also an example of an application: it
// uses only the public API of the node.
//
// An object is a file. Its GUID is the SHA-256 of its bytes, cut to the length of a GUID. A
// request is a message with the word "get" and the bytes of the GUID. It is routed to the object,
// which means to its nearest server. If that server fails, the request goes to another server by
// its node ID. The reply is
//
//	0x00 | the bytes            a file that fits into a reply
//	0x01 | size as a uvarint    a larger one: open a stream and read that many bytes
//
// On the stream the server sends the bytes and closes it. The client checks the hash, so that no
// server can send it wrong bytes. Any other message is for people: the server shows it and replies
// with its node ID.
//
// A client with a [ChunkSink] gets a larger file with package transfer instead, if a server has
// that.
package content
