package admission_test

import (
	"fmt"
	"log"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/tapestry-dolr/tapestry/admission"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest"
)

func ExampleCertificate_Sign() {
	operator := p2ptest.Key(1, 0) // in practice, use crypto.GenerateEd25519Key
	member, err := peer.Decode("12D3KooWEJmw5faL2cLnXk1TG6USh5WijYE9yEqxMYPhQK3rPshK")
	if err != nil {
		log.Fatal(err)
	}
	text, err := admission.Certificate{
		Network: "default", Peer: member, Until: time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC), Serial: admission.NewSerial(),
	}.Sign(operator)
	if err != nil {
		log.Fatal(err)
	}
	c, err := admission.Parse(text) // as a peer would on receiving the certificate
	fmt.Println(c.Network, c.Peer == member, c.Until.UTC().Year(), err)
	// Output: default true 2030 <nil>
}
