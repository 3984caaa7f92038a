package wire_test

import (
	"bytes"
	"testing"

	"google.golang.org/protobuf/encoding/protowire"

	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// A forwarding node must preserve fields that a later version has added to a body
// (docs/protocol/README.md §9).
func TestForwardingPreservesUnknownBodyFields(t *testing.T) {
	server, pointer := serverRecords("a public key of a usual size ........")
	body := wire.Pack(&wire.Publish{Pointer: pointer, Server: server, Roots: 4, Pulse: pulse})
	body = protowire.AppendVarint(protowire.AppendTag(body, 100, protowire.VarintType), 1)
	m := &wire.Routed{Call: 5, BodyKind: wire.BodyKind_BODY_PUBLISH, Body: body}
	if got := wire.Short(m).(*wire.Routed); !bytes.Equal(got.Body, body) {
		t.Errorf("body of %d bytes was rewritten to %d bytes", len(body), len(got.Body))
	}
}
