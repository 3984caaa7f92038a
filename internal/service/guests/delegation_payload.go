package guests

import (
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"github.com/libp2p/go-libp2p/core/crypto"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// signedMessage is the prefix that `ipfs key sign` adds to a message, so that its signatures
// cannot be used for anything else.
const signedMessage = "libp2p-key signed message:"

// DelegationPayload returns the payload that a guest signs to let a node publish for it. It is valid for
// life. It must be signed as `ipfs key sign` does, with the key of the guest's peer ID.
func DelegationPayload(by crypto.PubKey, guest peer.AddrInfo, delegate idspace.ID, made time.Time, life time.Duration) ([]byte, error) {
	p := payload{
		Timestamp: made.UnixMilli(), AdvisoryTTL: int64(life), ID: guest.ID.String(), Delegate: delegate.String(),
		Keys: []string{}, Addrs: []string{},
	}
	for _, a := range guest.Addrs {
		p.Addrs = append(p.Addrs, a.String())
	}
	if _, err := guest.ID.ExtractPublicKey(); errors.Is(err, peer.ErrNoPublicKey) { // an RSA key
		if p.PublicKey, err = crypto.MarshalPublicKey(by); err != nil {
			return nil, err
		}
	}
	return json.Marshal(p)
}

func (p *payload) verifyDelegation(by peer.ID, signed *wire.GuestWord) (delegate idspace.ID, err error) {
	if delegate, err = idspace.Parse(p.Delegate); err != nil {
		return delegate, fmt.Errorf("delegate: %w", err)
	}
	key, err := by.ExtractPublicKey()
	if errors.Is(err, peer.ErrNoPublicKey) {
		if key, err = crypto.UnmarshalPublicKey(p.PublicKey); err == nil && !by.MatchesPublicKey(key) {
			err = errors.New("the public key does not belong to the peer ID")
		}
	}
	if err != nil {
		return delegate, err
	}
	if good, err := key.Verify(append([]byte(signedMessage), signed.Payload...), signed.Signature); err != nil || !good {
		return delegate, errors.Join(errors.New("bad signature"), err)
	}
	return delegate, nil
}
