package content

import (
	"fmt"

	"github.com/ipfs/go-cid"
	"github.com/multiformats/go-multihash"
	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/base/input"
)

// ParseGUID is like ParseDigest, but returns only the GUID.
func ParseGUID(text string) (tapestry.GUID, error) {
	digest, err := ParseDigest(text)
	if err != nil {
		return tapestry.GUID{}, err
	}
	return tapestry.GUID(digest), nil
}

// ParseDigest reads the name of a file: its GUID, or the whole SHA-256 of its bytes, which begins
// with the GUID. That hash may be a plain digest, a multihash, or the CID of a raw block.
func ParseDigest(text string) ([]byte, error) {
	s := input.Identifier(text)
	if err := input.CheckLength(s, input.MaxBase58); err != nil {
		return nil, err
	}
	if g, err := tapestry.ParseID(s); err == nil {
		return g[:], nil
	}
	if sum, ok := input.SHA256(s); ok {
		return sum[:], nil
	}
	if m, err := multihash.FromHexString(s); err == nil {
		return fromMultihash(text, m)
	}
	c, err := cid.Decode(s)
	switch {
	case err != nil:
		return nil, fmt.Errorf("%q is neither a GUID of 40 hex digits nor a SHA-256 nor a CID", text)
	case c.Type() != cid.Raw:
		return nil, fmt.Errorf("%q is the CID of a tree of blocks: a file has the CID of its bytes, which begins with bafkrei", text)
	}
	return fromMultihash(text, c.Hash())
}

// ParseObject reads the name of an object of an application. Files have more kinds of names than
// other objects.
func ParseObject(app tapestry.AppID, text string) (tapestry.GUID, error) {
	if app == App {
		if g, err := ParseGUID(text); err == nil {
			return g, nil
		}
	}
	return tapestry.ParseGUID(text)
}

func fromMultihash(text string, m multihash.Multihash) ([]byte, error) {
	d, err := multihash.Decode(m)
	if err != nil || d.Code != multihash.SHA2_256 || d.Length != 32 {
		return nil, fmt.Errorf("%q has no SHA-256, by which files are found", text)
	}
	return d.Digest, nil
}
