package wire

import "google.golang.org/protobuf/proto"

// ReadInPlace is readInPlace.
func ReadInPlace(packed []byte, into proto.Message) bool { return readInPlace(packed, into.(inPlace)) }
