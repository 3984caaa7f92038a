// Package content serves files by their hash over the overlay, and downloads them from the nearest
// servers. The daemon and the demo use it.
//
// A file's GUID is the start of its SHA-256. A request is a message with the word "get" and the
// bytes of the GUID. It is routed to the file's nearest server, and after a failure to another
// server by node ID. The reply is
//
//	0x00 | the bytes            a file of up to 4 KiB
//	0x01 | size as a uvarint    a larger one
//
// [Fetch] downloads a larger file with package transfer. A client can also open a stream, on which
// the server sends the whole file, as the demo does.
//
// Any other message is text for the user: the server displays it and replies with its node ID.
package content
