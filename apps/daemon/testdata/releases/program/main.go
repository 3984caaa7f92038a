// Command program adds to a state directory what only the Go API can write. See ../README.md.
package main

import (
	"context"
	"crypto/sha256"
	"fmt"
	"log"
	"os"
	"time"

	"github.com/ipfs/go-cid"
	"github.com/libp2p/go-libp2p/core/crypto"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/routing"
	"github.com/multiformats/go-multihash"

	"github.com/tapestry-dolr/tapestry"
)

// larger merges two values into the larger one.
type larger struct{}

func (larger) Merge(a, b []byte) ([]byte, error) { return []byte(max(string(a), string(b))), nil }

func must[T any](v T, err error) T {
	check(err)
	return v
}

func check(err error) {
	if err != nil {
		log.Panic(err)
	}
}

func cidOf(text string) cid.Cid {
	return cid.NewCidV1(cid.Raw, must(multihash.Sum([]byte(text), multihash.SHA2_256, -1)))
}

func main() {
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Minute)
	defer cancel()
	options := []tapestry.Option{tapestry.WithGuests(100)}
	options = append(options, tapestry.WithProvideTTL(12*time.Hour))
	n := must(tapestry.Open(ctx, tapestry.Config{Dir: os.Args[1], Listen: []string{"127.0.0.1:4001"}}, options...))
	check(n.WaitReady(ctx))

	if os.Args[2] == "provide" {
		check(n.Routing().Provide(ctx, cidOf("provided"), true))
	} else {
		writeValues(ctx, n)
	}
	check(n.Close())
}

func writeValues(ctx context.Context, n *tapestry.Node) {
	key, public, err := crypto.GenerateEd25519Key(nil)
	check(err)
	guest := must(peer.IDFromPublicKey(public))
	check(n.Routing().PutValue(ctx, routing.KeyForPublicKey(guest), must(crypto.MarshalPublicKey(public))))
	payload := fmt.Appendf(nil, `{"Keys":[%q],"Timestamp":%d,"AdvisoryTTL":%d,"ID":%q,"Addrs":["/ip4/192.0.2.9/tcp/4001"]}`,
		cidOf("guest"), time.Now().UnixMilli(), 12*time.Hour, guest)
	sum := sha256.Sum256(payload)
	must(n.PublishFor(ctx, tapestry.SignedProvider{Payload: payload, Signature: must(key.Sign(sum[:]))}))

	n.HandleMerge("larger", larger{})
	must(n.MergeValue(ctx, "merged", "larger", []byte("value")))
	must(n.Counter("counter").Add(ctx, 42))
	_, _, err = must(n.Register(ctx, "register", n.ID())).Update(ctx, func([]byte) ([]byte, error) { return []byte("value"), nil })
	check(err)
}
