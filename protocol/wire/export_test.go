package wire

import "google.golang.org/protobuf/proto"

// ReadInPlace exports readInPlace for tests.
func ReadInPlace(packed []byte, into proto.Message) bool { return readInPlace(packed, into.(inPlace)) }
