package main

import (
	"context"
	"encoding/hex"
	"fmt"

	"github.com/ipfs/go-cid"
	"github.com/multiformats/go-multihash"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/apps/control"
	"github.com/tapestry-dolr/tapestry/apps/files/content"
	"github.com/tapestry-dolr/tapestry/internal/base/input"
)

// A SHA-256 names two objects: one as a plain digest, and one as a multihash or in a CID.

// otherSpelling returns the name of the other object of the digest in name, or "".
func otherSpelling(name string) string {
	name = input.Identifier(name)
	if sum, ok := input.SHA256(name); ok {
		m, _ := multihash.Encode(sum[:], multihash.SHA2_256) // It never fails.
		return hex.EncodeToString(m)
	}
	m, _ := multihash.FromHexString(name)
	if c, err := cid.Decode(name); err == nil {
		m = c.Hash()
	}
	if d, err := multihash.Decode(m); err == nil && d.Code == multihash.SHA2_256 && d.Length == 32 {
		return hex.EncodeToString(d.Digest)
	}
	return ""
}

// findOtherSpelling returns the other spelling of name and its servers, if it has any.
func findOtherSpelling(ctx context.Context, client *control.Client, app tapestry.AppID, name string) (other string, servers []control.Replica) {
	other = otherSpelling(name)
	g, err := parseGUID(app, other)
	if own, _ := parseGUID(app, name); err != nil || g == own {
		return "", nil
	}
	a, err := client.Locate(ctx, control.LocateRequest{GUID: g, App: app, Fresh: true})
	if err != nil {
		return "", nil
	}
	return other, a.Replicas
}

// withOtherSpelling adds a hint to the error of a lookup that has missed.
func withOtherSpelling(ctx context.Context, client *control.Client, app tapestry.AppID, name string, err error) error {
	if control.CodeOf(err) != control.NotFound {
		return err
	}
	if other, servers := findOtherSpelling(ctx, client, app, name); len(servers) > 0 {
		return fmt.Errorf("%w; but the same SHA-256 is published as %s, which is another object", err, other)
	}
	if g, parseErr := tapestry.ParseGUID(name); app == content.App && parseErr == nil {
		if _, missErr := client.Locate(ctx, control.LocateRequest{GUID: g, App: tapestry.ProvidersApp}); missErr == nil {
			return fmt.Errorf("%w; but it is found with --app %s", err, tapestry.ProvidersApp)
		}
	}
	return err
}
