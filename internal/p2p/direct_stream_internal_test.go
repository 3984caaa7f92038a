package p2p

import (
	"bytes"
	"encoding/binary"
	"testing"

	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// readBodyHello must either reject its input or return a valid hello, and must not consume the
// bytes after the hello.
func FuzzBodyHello(f *testing.F) {
	var good bytes.Buffer
	if err := writeBodyHello(&good, &wire.StreamHello{App: "app", Guid: make([]byte, 20)}); err != nil {
		f.Fatal(err)
	}
	f.Add(append(good.Bytes(), "body"...))
	f.Add([]byte{0})
	f.Add([]byte{0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0x01})
	f.Fuzz(func(t *testing.T, b []byte) {
		r := bytes.NewReader(b)
		hello, err := readBodyHello(r)
		if err != nil {
			return
		}
		if len(hello.Guid) != 20 || len(hello.App) > wire.MaxApp {
			t.Errorf("passed: %v", hello)
		}
		size, n := binary.Uvarint(b)
		if left := len(b) - n - int(size); r.Len() != left {
			t.Errorf("%d bytes left, want %d", r.Len(), left)
		}
	})
}
